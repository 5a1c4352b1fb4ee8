/* Executes the commands that calls.py describes, with libzookeeper_mt. */
#include <inttypes.h>
#include <pthread.h>
#include <semaphore.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <zookeeper/zookeeper.h>

#define TTL_MS 600000
#define IS(name) (!strcmp(call->operation, name))

static struct session {
    zhandle_t *client;
    sem_t connected;
    atomic_int losses;
} sessions[4096];

struct call {
    int size, code;
    char label[32], operation[64], detail[1100], *path, *data;
    struct ACL_vector acl;
    sem_t done;
};

static void on_event(zhandle_t *, int type, int state, const char *, void *context) {
    struct session *session = context;
    if (type != ZOO_SESSION_EVENT) return;
    if (state == ZOO_CONNECTED_STATE) sem_post(&session->connected);
    if (state == ZOO_CONNECTING_STATE) session->losses++;
    const char *name = state == ZOO_CONNECTED_STATE ? "connected" : state == ZOO_EXPIRED_SESSION_STATE ? "expired" : "disconnected";
    printf("%td.state %s\n", session - sessions, name);
}

static void on_void(int code, const void *context) {
    struct call *call = (struct call *)context;
    call->code = code;
    sem_post(&call->done);
}

static void on_stat(int code, const struct Stat *, const void *call) { on_void(code, call); }
static void on_data(int code, const char *, int, const struct Stat *, const void *call) { on_void(code, call); }
static void on_string(int code, const char *, const void *call) { on_void(code, call); }
static void on_string_stat(int code, const char *, const struct Stat *, const void *call) { on_void(code, call); }
static void on_strings(int code, const struct String_vector *, const void *call) { on_void(code, call); }
static void on_strings_stat(int code, const struct String_vector *, const struct Stat *, const void *call) { on_void(code, call); }
static void on_acl(int code, struct ACL_vector *, struct Stat *, const void *call) { on_void(code, call); }

static int await(struct call *call, int submitted) {
    if (submitted != ZOK) return submitted;
    sem_wait(&call->done);
    return call->code;
}

static int multi(zhandle_t *client, struct call *call, int count, bool is_async) {
    zoo_op_t operations[2];
    zoo_op_result_t results[2];
    char *paths[2];
    for (int index = 0; index < 2; index++) {
        paths[index] = malloc(strlen(call->path) + 2);
        sprintf(paths[index], "%s%d", call->path, index);
        zoo_create_op_init(&operations[index], paths[index], call->data, call->size, &call->acl, ZOO_PERSISTENT, NULL, 0);
    }
    int code = is_async ? await(call, zoo_amulti(client, count, operations, results, on_void, call)) : zoo_multi(client, count, operations, results);
    free(paths[0]), free(paths[1]);
    return code;
}

static int perform(zhandle_t *client, struct call *call) {
    const char *path = call->path, *data = call->data;
    struct ACL_vector *acl = &call->acl, found;
    struct String_vector children;
    struct Stat stat;
    char buffer[1024];
    int size = call->size, length = sizeof buffer;
    if (IS("create")) return zoo_create(client, path, data, size, acl, ZOO_PERSISTENT, buffer, length);
    if (IS("create2")) return zoo_create2(client, path, data, size, acl, ZOO_PERSISTENT, buffer, length, &stat);
    if (IS("createContainer")) return zoo_create2(client, path, data, size, acl, ZOO_CONTAINER, buffer, length, &stat);
    if (IS("createTTL")) return zoo_create2_ttl(client, path, data, size, acl, ZOO_PERSISTENT_WITH_TTL, TTL_MS, buffer, length, &stat);
    if (IS("setData")) return zoo_set(client, path, data, size, -1);
    if (IS("setACL")) return zoo_set_acl(client, path, -1, acl);
    if (IS("delete")) return zoo_delete(client, path, -1);
    if (IS("multi")) return multi(client, call, 2, false);
    if (IS("emptyMulti")) return multi(client, call, 0, false);
    if (IS("reconfig")) return zoo_reconfig(client, path, NULL, NULL, -1, buffer, &length, &stat);
    if (IS("exists")) return zoo_exists(client, path, 1, &stat);
    if (IS("getData")) return zoo_get(client, path, 1, buffer, &length, &stat);
    if (IS("getChildren")) return zoo_get_children(client, path, 1, &children);
    if (IS("getChildren2")) return zoo_get_children2(client, path, 1, &children, &stat);
    if (IS("getACL")) return zoo_get_acl(client, path, &found, &stat);
    if (IS("sync")) return await(call, zoo_async(client, path, on_string, call));
    if (IS("auth")) return await(call, zoo_add_auth(client, "digest", data, size, on_void, call));
    if (IS("ephemeral")) {
        int code = zoo_create(client, path, data, size, acl, ZOO_EPHEMERAL, buffer, length);
        if (code == ZOK) sprintf(call->detail, " %s", buffer);
        return code;
    }
    if (IS("owner")) {
        int code = zoo_get(client, path, 1, buffer, &length, &stat);
        if (code == ZOK) sprintf(call->detail, " %" PRIx64 " %d", stat.ephemeralOwner, length);
        return code;
    }

    if (IS("create-async")) return await(call, zoo_acreate(client, path, data, size, acl, ZOO_PERSISTENT, on_string, call));
    if (IS("create2-async")) return await(call, zoo_acreate2(client, path, data, size, acl, ZOO_PERSISTENT, on_string_stat, call));
    if (IS("setData-async")) return await(call, zoo_aset(client, path, data, size, -1, on_stat, call));
    if (IS("setACL-async")) return await(call, zoo_aset_acl(client, path, -1, acl, on_void, call));
    if (IS("multi-async")) return multi(client, call, 2, true);
    if (IS("getData-async")) return await(call, zoo_aget(client, path, 1, on_data, call));
    if (IS("getChildren-async")) return await(call, zoo_aget_children(client, path, 1, on_strings, call));
    if (IS("getChildren2-async")) return await(call, zoo_aget_children2(client, path, 1, on_strings_stat, call));
    if (IS("getACL-async")) return await(call, zoo_aget_acl(client, path, on_acl, call));
    fprintf(stderr, "unknown operation %s\n", call->operation);
    exit(2);
}

static void *execute(void *argument) {
    struct call *call = argument;
    struct session *session = &sessions[atoi(call->label)];
    if (IS("open")) {
        sem_init(&session->connected, 0, 0);
        session->losses = 0;
        if (!(session->client = zookeeper_init(call->path, on_event, call->size, NULL, session, 0))) exit(1);
        sem_wait(&session->connected);
    }
    if (IS("open") || IS("state")) {
        printf("%s %" PRIx64 " %d\n", call->label, zoo_client_id(session->client)->client_id, session->losses);
    } else {
        int code = IS("close") ? zookeeper_close(session->client) : perform(session->client, call);
        printf("%s %d%s\n", call->label, code, call->detail);
    }
    free(call->path), free(call->data), free(call->acl.data), free(call);
    return NULL;
}

static char *padded(const char *text, int padding) {
    char *result = calloc(strlen(text) + padding + 1, 1);
    memset(stpcpy(result, text), 'x', padding);
    return result;
}

int main(void) {
    setvbuf(stdout, NULL, _IOLBF, 0);
    zoo_set_debug_level(ZOO_LOG_LEVEL_WARN);
    for (;;) {
        struct call *call = calloc(1, sizeof *call);
        char path[1024];
        int padding, entries;
        if (scanf("%31s %63s %1023s %d %d %d", call->label, call->operation, path, &padding, &call->size, &entries) != 6) return 0;
        call->path = padded(path, padding);
        call->data = padded("", call->size);
        call->acl = (struct ACL_vector){entries + 1, calloc(entries + 1, sizeof(struct ACL))};
        for (int index = 0; index <= entries; index++) call->acl.data[index] = (index ? ZOO_CREATOR_ALL_ACL : ZOO_OPEN_ACL_UNSAFE).data[0];
        sem_init(&call->done, 0, 0);
        pthread_t thread;
        if (pthread_create(&thread, NULL, execute, call) || pthread_detach(thread)) return 1;
    }
}
