/* Executes the commands that contenders.py describes, with libzookeeper_mt. The library has no lock, so the znode is named after the
 * session, to be found after a connection loss. */
#include <inttypes.h>
#include <semaphore.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <zookeeper/zookeeper.h>

static zhandle_t *client;
static char path[256];
static sem_t changed;

static void on_event(zhandle_t *handle, int type, int state, const char *znode, void *context) {
    (void)handle, (void)znode, (void)context;
    if (type == ZOO_SESSION_EVENT && state == ZOO_CONNECTING_STATE) puts("disconnected");
    if (type == ZOO_SESSION_EVENT && state == ZOO_EXPIRED_SESSION_STATE) puts("error the session expired");
    sem_post(&changed);
}

static int by_sequence(const void *a, const void *b) {
    return strcmp(strrchr(*(char *const *)a, '-'), strrchr(*(char *const *)b, '-'));
}

static int step(bool *holds) {
    char prefix[32], znode[512];
    snprintf(prefix, sizeof prefix, "%" PRIx64 "-lock-", zoo_client_id(client)->client_id);
    struct String_vector queue;
    int code = zoo_get_children(client, path, 0, &queue);
    if (code != ZOK) return code;
    qsort(queue.data, queue.count, sizeof *queue.data, by_sequence);
    int position = queue.count - 1;
    while (position >= 0 && strncmp(queue.data[position], prefix, strlen(prefix))) position--;
    snprintf(znode, sizeof znode, "%s/%s", path, position > 0 ? queue.data[position - 1] : prefix);
    deallocate_String_vector(&queue);
    *holds = position == 0;
    if (position < 0) return zoo_create(client, znode, "contender", 9, &ZOO_OPEN_ACL_UNSAFE, ZOO_EPHEMERAL | ZOO_SEQUENCE, NULL, 0);
    if (position > 0 && (code = zoo_exists(client, znode, 1, NULL)) == ZOK) sem_wait(&changed);
    return code == ZNONODE ? ZOK : code;
}

static void acquire(void) {
    puts("acquiring");
    for (bool holds = false; !holds;) {
        int code = step(&holds);
        /* The library returns ZOPERATIONTIMEOUT if it has closed a silent connection itself. */
        if (code == ZCONNECTIONLOSS || code == ZOPERATIONTIMEOUT) {
            printf("retries %d\n", code);
        } else if (code != ZOK) {
            printf("error %d\n", code);
            return;
        }
    }
    puts("holds");
}

int main(void) {
    setvbuf(stdout, NULL, _IOLBF, 0);
    sem_init(&changed, 0, 0);
    char line[1024], servers[256];
    int number;
    while (fgets(line, sizeof line, stdin)) {
        if (sscanf(line, "open %255s %d %255s", servers, &number, path) == 3) {
            if (!(client = zookeeper_init(servers, on_event, number, NULL, NULL, 0))) return 1;
            while (zoo_state(client) != ZOO_CONNECTED_STATE) sem_wait(&changed);
            printf("opened %" PRIx64 "\n", zoo_client_id(client)->client_id);
        } else if (sscanf(line, "write %d", &number) == 1) {
            char *data = calloc(number, 1);
            printf("written %d\n", zoo_set(client, path, data, number, -1));
            free(data);
        } else if (!strcmp(line, "acquire\n")) {
            acquire();
        } else {
            zookeeper_close(client);
            puts("closed");
        }
    }
    return 0;
}
