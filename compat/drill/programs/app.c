/* A correct member on libzookeeper_mt: it registers itself and watches its configuration, again for every new session. */

#include <stdatomic.h>
#include <stdbool.h>
#include <stdlib.h>
#include <unistd.h>
#include <zookeeper/zookeeper.h>

static atomic_bool changed;

static void on_event(zhandle_t *zh, int type, int state, const char *path, void *context) {
    (void)zh, (void)type, (void)state, (void)path, (void)context;
    changed = true;
}

/* The watch on /member also reports the end of a znode that an earlier session has left. */
static bool set_up(zhandle_t *zh) {
    struct Stat stat;
    int code = zoo_exists(zh, "/config", 1, &stat);
    if (code != ZOK && code != ZNONODE) return false;
    code = zoo_exists(zh, "/member", 1, &stat);
    if (code == ZNONODE) code = zoo_create(zh, "/member", "", 0, &ZOO_OPEN_ACL_UNSAFE, ZOO_EPHEMERAL, NULL, 0);
    return code == ZOK;
}

int main(void) {
    zoo_set_debug_level(ZOO_LOG_LEVEL_ERROR);
    for (;;) {
        zhandle_t *zh = zookeeper_init(getenv("OSTLER_SERVERS"), on_event, 10000, NULL, NULL, 0);
        if (zh == NULL) return 1;
        while (is_unrecoverable(zh) == ZOK) {
            if (zoo_state(zh) == ZOO_CONNECTED_STATE && atomic_exchange(&changed, false) && !set_up(zh)) changed = true;
            usleep(100000);
        }
        zookeeper_close(zh);
    }
}
