/* `client SERVERS TIMEOUT_MS` executes the commands that stock_clients.py describes. */
#include <inttypes.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <zookeeper/zookeeper.h>

static atomic_int events;

static void count(zhandle_t *client, int type, int state, const char *path, void *context) {
    (void)client, (void)state, (void)path, (void)context;
    if (type != ZOO_SESSION_EVENT) events++;
}

static int create(zhandle_t *client, const char *path, int flags) {
    return zoo_create(client, path, "", 0, &ZOO_OPEN_ACL_UNSAFE, flags, NULL, 0);
}

static int execute(zhandle_t *client, const char *command, char *path) {
    struct Stat stat;
    if (!strcmp(command, "create")) return create(client, path, 0);
    if (!strcmp(command, "ephemeral")) return create(client, path, ZOO_EPHEMERAL);
    if (!strcmp(command, "lock")) return create(client, strcat(path, "/lock-"), ZOO_EPHEMERAL | ZOO_SEQUENCE);
    if (!strcmp(command, "watch")) return zoo_exists(client, path, 1, &stat);
    return ZBADARGUMENTS;
}

int main(int argc, char **argv) {
    zhandle_t *client = argc == 3 ? zookeeper_init(argv[1], count, atoi(argv[2]), NULL, NULL, 0) : NULL;
    if (!client) return 2;
    char command[16], path[256];
    while (scanf("%15s %200s", command, path) == 2) {
        int code = execute(client, command, path);
        if (code == ZOK) printf("ok %" PRId64 " %d\n", zoo_client_id(client)->client_id, events);
        else printf("error %s\n", zerror(code));
        fflush(stdout);
    }
    return 0;
}
