/* Sends encoded requests to a server on 127.0.0.1 and counts the replies. It decodes only their error codes.
 *
 *   replay MODE FRAMES_FILE SOURCE_ADDRESS PORT CONNECTIONS OUTSTANDING
 *
 *   flood     repeats the frames as fast as they are answered
 *   quiet     sends the next frame every 2.5 ms on one connection, and reports the latencies, each with its operation
 *   random    like quiet, but at random times (a Poisson process), with OUTSTANDING as the mean number per second
 *   watch     sends the frames once, and counts watch events
 *   herd      sends the frames once and again after each watch event, and counts the replies
 *   sessions  opens and closes sessions
 *
 * Prints "ready" when all sessions exist. Each line on stdin is answered with the figures since the previous one, as JSON. At the
 * end of stdin it closes its sessions. */
#include <arpa/inet.h>
#include <err.h>
#include <errno.h>
#include <fcntl.h>
#include <math.h>
#include <netinet/tcp.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/mman.h>
#include <sys/timerfd.h>
#include <time.h>
#include <unistd.h>

enum { INTERVAL_NS = 2500000, MAX_FRAMES = 4096, MAX_SAMPLES = 1 << 20, MULTI = 14, EVENT_XID = -1, PING_XID = -2 };
/* ZooKeeper's listen backlog is 50. */
enum { CONCURRENT_HANDSHAKES = 32 };
/* A new session with a timeout of 30 s. */
static const unsigned char CONNECT[49] = {[3] = 45, [18] = 0x75, 0x30, [31] = 16};
static const unsigned char CLOSE[] = {0, 0, 0, 8, 0, 1, 0, 0, 255, 255, 255, 245};
static const unsigned char PING[] = {0, 0, 0, 8, 255, 255, 255, 254, 0, 0, 0, 11};

struct connection {
    int socket;
    enum { CLOSED, CONNECTING, OPEN, CLOSING } state;
    long issued, answered, bytes_sent;
    /* Of the current reply: length, xid, zxid, error code, and the type of a multi's first result. */
    unsigned char head[24];
    long bytes_read;
};

static enum { FLOOD, QUIET, RANDOM, WATCH, HERD, SESSIONS } mode;
static const unsigned char *frames;
static long starts[MAX_FRAMES + 1], frame_count, outstanding, completed, failed, lost, handshakes, live;
static struct sockaddr_in source = {.sin_family = AF_INET}, server = {.sin_family = AF_INET};
static double sent_at[MAX_SAMPLES], latencies[MAX_SAMPLES];
static int operations[MAX_SAMPLES], poller, last_error;
static bool stopping;

static double now(void) {
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return time.tv_sec + time.tv_nsec / 1e9;
}

static int int_at(const unsigned char *bytes) {
    uint32_t value;
    memcpy(&value, bytes, sizeof value);
    return (int)ntohl(value);
}

static long min(long a, long b) { return a < b ? a : b; }

static bool is_timed(void) { return mode == QUIET || mode == RANDOM; }

static bool is_watching(void) { return mode == WATCH || mode == HERD; }

static void set_timer(int timer) {
    /* Zero would stop the timer. */
    long ns = mode == RANDOM ? 1 - log(1 - drand48()) * 1e9 / outstanding : mode == QUIET ? INTERVAL_NS : 5e9;
    struct timespec interval = {ns / 1000000000, ns % 1000000000};
    timerfd_settime(timer, 0, &(struct itimerspec){interval, interval}, NULL);
}

static void poll_for(int descriptor, uint32_t events, void *owner) {
    if (epoll_ctl(poller, EPOLL_CTL_ADD, descriptor, &(struct epoll_event){events, {.ptr = owner}})) err(1, "epoll_ctl");
}

static void dial(struct connection *c) {
    *c = (struct connection){.socket = socket(AF_INET, SOCK_STREAM, 0), .state = CONNECTING};
    if (c->socket < 0) err(1, "socket");
    setsockopt(c->socket, IPPROTO_TCP, TCP_NODELAY, &(int){1}, sizeof(int));
    /* Without these two, a flood of sessions runs out of ports. */
    setsockopt(c->socket, IPPROTO_IP, IP_BIND_ADDRESS_NO_PORT, &(int){1}, sizeof(int));
    setsockopt(c->socket, SOL_SOCKET, SO_LINGER, &(struct linger){1, 0}, sizeof(struct linger));
    if (bind(c->socket, (void *)&source, sizeof source)) err(1, "bind");
    if (connect(c->socket, (void *)&server, sizeof server)) err(1, "connect");
    send(c->socket, CONNECT, sizeof CONNECT, MSG_NOSIGNAL);
    poll_for(c->socket, EPOLLIN | EPOLLOUT | EPOLLRDHUP | EPOLLET, c);
    live++;
}

static void hang_up(struct connection *c) {
    close(c->socket);
    c->state = CLOSED;
    live--;
}

static void send_requests(struct connection *c) {
    if (c->state != OPEN) return;
    if (mode == SESSIONS || (stopping && c->answered == c->issued)) {
        send(c->socket, CLOSE, sizeof CLOSE, MSG_NOSIGNAL);
        c->state = CLOSING;
        return;
    }
    if (mode == FLOOD && !stopping) c->issued = c->answered + outstanding;
    if (is_watching() && !c->issued) c->issued = frame_count;
    long size = starts[frame_count], due = c->issued / frame_count * size + starts[c->issued % frame_count];
    while (c->bytes_sent < due) {
        long at = c->bytes_sent % size;
        long sent = send(c->socket, frames + at, min(due - c->bytes_sent, size - at), MSG_NOSIGNAL | MSG_DONTWAIT);
        /* The next read reports a broken connection. */
        if (sent < 0) return;
        c->bytes_sent += sent;
    }
}

static void sample(long index, long request) {
    latencies[index % MAX_SAMPLES] = now() - sent_at[request % MAX_SAMPLES];
    operations[index % MAX_SAMPLES] = int_at(frames + starts[request % frame_count] + 8);
}

static void count_reply(struct connection *c) {
    int xid = int_at(c->head + 4), error = int_at(c->head + 16);
    if (c->state == CONNECTING) {
        if (int_at(c->head + 8) <= 0) errx(1, "the server refused a session");
        c->state = OPEN;
        handshakes++;
        return;
    }
    if (xid == EVENT_XID && mode == HERD) c->issued += frame_count;
    else if (xid == EVENT_XID && !is_timed()) completed++;
    if (xid == EVENT_XID || xid == PING_XID) return;
    if (c->state == CLOSING) {
        hang_up(c);
    } else {
        const unsigned char *request = frames + starts[c->answered % frame_count];
        if (xid != int_at(request + 4)) errx(1, "received the reply to request %d, expected %d", xid, int_at(request + 4));
        if (!error && int_at(request + 8) == MULTI && int_at(c->head + 20) == -1) error = -1;
        if (is_timed()) sample(completed, c->answered);
        c->answered++;
    }
    if (error) failed++, last_error = error;
    else completed++;
}

static void read_replies(struct connection *c, bool until_end) {
    static unsigned char buffer[1 << 18];
    while (c->state != CLOSED) {
        long length = recv(c->socket, buffer, sizeof buffer, MSG_DONTWAIT);
        if (length < 0 && errno == EAGAIN) return;
        if (length <= 0) {
            if (c->state == CONNECTING && mode != SESSIONS) errx(1, "the server closed a connection during the handshake");
            lost++;
            hang_up(c);
        }
        for (long at = 0; at < length && c->state != CLOSED;) {
            long end = c->bytes_read < 4 ? 4 : 4 + int_at(c->head), part = min(end - c->bytes_read, length - at);
            if (part <= 0) errx(1, "a reply has an invalid length");
            if (c->bytes_read < (long)sizeof c->head) memcpy(c->head + c->bytes_read, buffer + at, min(part, sizeof c->head - c->bytes_read));
            at += part;
            c->bytes_read += part;
            if (end > 4 && c->bytes_read == end) {
                c->bytes_read = 0;
                count_reply(c);
            }
        }
        if (length < (long)sizeof buffer && !until_end) return;
    }
}

static void tick(struct connection *c) {
    if (c->state != OPEN || stopping) return;
    if (is_watching()) send(c->socket, PING, sizeof PING, MSG_NOSIGNAL);
    if (mode == RANDOM || (mode == QUIET && c->issued - c->answered < outstanding)) sent_at[c->issued++ % MAX_SAMPLES] = now();
    send_requests(c);
}

static void report(const struct connection *first, double seconds) {
    printf("{\"completed\":%ld,", completed);
    printf("\"rate\":%f,\"failed\":%ld,\"error\":%d,\"lost\":%ld,\"latencies_ms\":[", completed / seconds, failed, last_error, lost);
    if (is_timed()) {
        /* An unanswered request counts with its age, or else starvation would improve the figures. */
        for (long i = first->answered; i < first->issued; i++) sample(completed++, i);
        for (long i = 0; i < min(completed, MAX_SAMPLES); i++) printf("%s[%d,%.3f]", i ? "," : "", operations[i], latencies[i] * 1e3);
    }
    puts("]}");
    completed = 0;
}

static void load_frames(const char *name) {
    int file = open(name, O_RDONLY);
    if (file < 0) err(1, "%s", name);
    long size = lseek(file, 0, SEEK_END);
    if ((frames = mmap(NULL, size, PROT_READ, MAP_PRIVATE, file, 0)) == MAP_FAILED) err(1, "%s", name);
    for (; starts[frame_count] < size; frame_count++) {
        if (frame_count == MAX_FRAMES) errx(1, "%s has more than %d frames", name, MAX_FRAMES);
        starts[frame_count + 1] = starts[frame_count] + 4 + int_at(frames + starts[frame_count]);
    }
}

int main(int argc, char **argv) {
    static const char *MODES[] = {"flood", "quiet", "random", "watch", "herd", "sessions"};
    if (argc != 7) errx(2, "usage: replay MODE FRAMES_FILE SOURCE_ADDRESS PORT CONNECTIONS OUTSTANDING");
    while (strcmp(argv[1], MODES[mode]))
        if (mode++ == SESSIONS) errx(2, "unknown mode %s", argv[1]);
    if (mode != SESSIONS) load_frames(argv[2]);
    source.sin_addr.s_addr = inet_addr(argv[3]);
    server.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
    server.sin_port = htons(atoi(argv[4]));
    long count = atol(argv[5]), dialed = 0;
    outstanding = atol(argv[6]);
    struct connection *connections = calloc(count, sizeof *connections);
    if (!connections) err(1, "calloc");

    setlinebuf(stdout);
    poller = epoll_create1(0);
    poll_for(STDIN_FILENO, EPOLLIN, NULL);
    int timer = timerfd_create(CLOCK_MONOTONIC, 0);
    srand48(getpid() * 2654435761L);
    set_timer(timer);
    poll_for(timer, EPOLLIN, &timer);

    double since = now();
    for (bool ready = false; !stopping || live;) {
        while (dialed < count && dialed - handshakes < CONCURRENT_HANDSHAKES) dial(&connections[dialed++]);
        if (!ready && handshakes >= count) {
            ready = true;
            puts("ready");
            for (long i = 0; i < count; i++) send_requests(&connections[i]);
        }
        struct epoll_event events[256];
        for (int i = 0, found = epoll_wait(poller, events, 256, -1); i < found; i++) {
            struct connection *c = events[i].data.ptr;
            uint64_t input;
            if (events[i].data.ptr == &timer) {
                if (read(timer, &input, sizeof input) > 0 && ready)
                    for (long j = 0; j < count; j++) tick(&connections[j]);
                if (mode == RANDOM) set_timer(timer);
            } else if (c) {
                if (events[i].events != EPOLLOUT) read_replies(c, events[i].events & EPOLLRDHUP);
                if (ready) send_requests(c);
                if (c->state == CLOSED && mode == SESSIONS && !stopping) dial(c);
            } else if (read(STDIN_FILENO, &input, 1) == 1) {
                report(connections, now() - since);
                since = now();
            } else {
                stopping = true;
                epoll_ctl(poller, EPOLL_CTL_DEL, STDIN_FILENO, NULL);
                for (long j = 0; j < count; j++) send_requests(&connections[j]);
            }
        }
    }
}
