// The C client's part of benches/proxy. It runs until its standard input ends; benches/lib/survival.py describes the output.
//
//   rounds check SERVERS TIMEOUT_MS    pipelined reads, watches and writes of two sessions, as in kazoo_rounds.py
//   rounds probe SERVERS TIMEOUT_MS    one write at a time, beginning at the first server; prints the longest gap between two

#include <poll.h>
#include <semaphore.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>
#include <zookeeper/zookeeper.h>

// The watching session writes the first OWN znodes itself, and the other session writes the rest.
enum { ZNODES = 8, OWN = 4, RETRY_US = 1000 };

struct reply {
    int code, version;
};

static const char *servers;
static int timeout_ms;
static char paths[ZNODES][32];
static atomic_int events[ZNODES];
static sem_t replies;
static int pending;

static bool input_ends_within(int milliseconds) {
    struct pollfd input = {.fd = STDIN_FILENO, .events = POLLIN};
    return poll(&input, 1, milliseconds) > 0;
}

static void on_state(zhandle_t *zh, int type, int state, const char *path, void *context) {
    (void)type, (void)path, (void)context;
    if (state == ZOO_CONNECTED_STATE) {
        printf("session 0x%llx\n", (unsigned long long)zoo_client_id(zh)->client_id);
    } else {
        printf("noticed state %d\n", state);
    }
}

static void on_event(zhandle_t *zh, int type, int state, const char *path, void *count) {
    (void)zh, (void)state, (void)path;
    if (type != ZOO_SESSION_EVENT) atomic_fetch_add((atomic_int *)count, 1);
}

static void on_stat(int code, const struct Stat *stat, const void *reply) {
    *(struct reply *)reply = (struct reply){code, code == ZOK ? stat->version : -1};
    if (code != ZOK) printf("noticed %s\n", zerror(code));
    sem_post(&replies);
}

static void on_data(int code, const char *data, int length, const struct Stat *stat, const void *reply) {
    (void)data, (void)length;
    on_stat(code, stat, reply);
}

static void on_sync(int code, const char *path, const void *reply) {
    (void)path;
    on_stat(code, &(struct Stat){0}, reply);
}

// Takes the result of an asynchronous call, whose completion runs only if the request was queued.
static void sent(int code, struct reply *reply) {
    pending++;
    if (code != ZOK) on_stat(code, NULL, reply);
}

static void wait_for_replies(void) {
    while (pending > 0) pending -= sem_wait(&replies) == 0;
}

// Returns once the session's server has every earlier write. Replaces an expired session.
static void synchronize(zhandle_t **zh) {
    for (;; usleep(RETRY_US)) {
        if (*zh != NULL && is_unrecoverable(*zh)) {
            zookeeper_close(*zh);
            *zh = NULL;
        }
        if (*zh == NULL && (*zh = zookeeper_init(servers, on_state, timeout_ms, NULL, NULL, 0)) == NULL) {
            perror("zookeeper_init");
            exit(1);
        }
        if (zoo_state(*zh) != ZOO_CONNECTED_STATE) continue;
        struct reply reply;
        sent(zoo_async(*zh, "/", on_sync, &reply), &reply);
        wait_for_replies();
        if (reply.code == ZOK) return;
    }
}

static void create(zhandle_t *zh, char *path, size_t size, int mode) {
    int code = zoo_create(zh, "/c-", "", 0, &ZOO_OPEN_ACL_UNSAFE, mode, path, size);
    if (code != ZOK) {
        fprintf(stderr, "create: %s\n", zerror(code));
        exit(1);
    }
}

// Completions and watchers share a thread, so all events up to these versions are counted on return.
static void read_versions(zhandle_t **zh, struct reply *found) {
    for (bool complete = false; !complete;) {
        synchronize(zh);
        for (int i = 0; i < ZNODES; i++) sent(zoo_aexists(*zh, paths[i], 0, on_stat, &found[i]), &found[i]);
        wait_for_replies();
        complete = true;
        for (int i = 0; i < ZNODES; i++) complete &= found[i].code == ZOK;
    }
}

static void check(void) {
    zhandle_t *watching = NULL, *other = NULL;
    synchronize(&watching);
    for (int i = 0; i < ZNODES; i++) create(watching, paths[i], sizeof paths[i], ZOO_PERSISTENT_SEQUENTIAL);
    synchronize(&other);
    puts("started");
    long writes = 0, twice = 0, expected = 0, missed = 0, repeated = 0, wrong = 0;
    int versions[ZNODES] = {0};
    while (!input_ends_within(0)) {
        struct reply read[ZNODES], written[ZNODES], found[ZNODES];
        for (int i = 0; i < ZNODES; i++) {
            sent(zoo_awget(watching, paths[i], on_event, &events[i], on_data, &read[i]), &read[i]);
            if (i < OWN) sent(zoo_aset(watching, paths[i], "x", 1, -1, on_stat, &written[i]), &written[i]);
        }
        wait_for_replies();
        for (int i = OWN; i < ZNODES; i++) sent(zoo_aset(other, paths[i], "x", 1, -1, on_stat, &written[i]), &written[i]);
        wait_for_replies();
        synchronize(&other);
        read_versions(&watching, found);
        for (int i = 0; i < ZNODES; i++) {
            int applied = found[i].version - versions[i], fired = atomic_exchange(&events[i], 0);
            bool is_due = read[i].code == ZOK && applied > 0;
            writes += written[i].code == ZOK;
            twice += applied > 1;
            expected += is_due;
            missed += is_due && fired == 0;
            repeated += fired > (applied > 0);
            wrong += read[i].code == ZOK && read[i].version != versions[i];
            wrong += written[i].code == ZOK && (applied < 1 || written[i].version != versions[i] + 1);
            versions[i] = found[i].version;
        }
        puts("progress");
    }
    printf("writes: %ld\ntwice: %ld\nevents: %ld\n", writes, twice, expected);
    printf("missed: %ld\nrepeated: %ld\nwrong: %ld\n", missed, repeated, wrong);
    zookeeper_close(watching);
    zookeeper_close(other);
}

static double now_ms(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return now.tv_sec * 1e3 + now.tv_nsec / 1e6;
}

// Begins after a line of input. Ends with a write that was sent after the end of the input, so that the gap covers an earlier fault.
static void probe(void) {
    zhandle_t *zh = NULL;
    zoo_deterministic_conn_order(1);
    synchronize(&zh);
    create(zh, paths[0], sizeof paths[0], ZOO_PERSISTENT_SEQUENTIAL);
    puts("started");
    char line;
    if (read(STDIN_FILENO, &line, 1) < 0) exit(1);
    double last = now_ms(), longest = 0;
    for (bool is_last = false; !is_last;) {
        is_last = input_ends_within(1);
        while (zoo_set(zh, paths[0], "x", 1, -1) != ZOK) synchronize(&zh);
        double now = now_ms();
        if (now - last > longest) longest = now - last;
        last = now;
        puts("progress");
    }
    printf("gap_us: %.0f\n", longest * 1e3);
    zookeeper_close(zh);
}

int main(int count, char **arguments) {
    if (count != 4 || (strcmp(arguments[1], "check") != 0 && strcmp(arguments[1], "probe") != 0)) {
        fputs("usage: rounds check|probe SERVERS TIMEOUT_MS\n", stderr);
        return 2;
    }
    servers = arguments[2];
    timeout_ms = atoi(arguments[3]);
    setvbuf(stdout, NULL, _IOLBF, 0);
    zoo_set_debug_level(ZOO_LOG_LEVEL_WARN);
    sem_init(&replies, 0, 0);
    (strcmp(arguments[1], "check") == 0 ? check : probe)();
    return 0;
}
