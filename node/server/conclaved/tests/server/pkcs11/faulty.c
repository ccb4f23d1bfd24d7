/* A PKCS#11 library that wraps the one in WRAPPED_LIBRARY. It prints on both streams, records some
 * calls in the file "calls" of FAULT_DIRECTORY, and misbehaves while one of these files is there:
 *
 *     crash        C_SignInit aborts
 *     hang         C_SignInit never returns
 *     reject       C_Login rejects every PIN
 *     final_try    the token reports that one attempt to log in is left
 *     bare_points  a point of P-256 has no OCTET STRING around it
 */
#define _DEFAULT_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

typedef unsigned long Word;

typedef struct {
    Word type;
    unsigned char *value;
    Word length;
} Attribute;

typedef struct {
    char names[96];
    Word flags;
} TokenInfo;

/* CK_FUNCTION_LIST of version 2.40. */
typedef struct {
    unsigned char version[2];
    void *before_token_info[6];
    Word (*get_token_info)(Word slot, TokenInfo *info);
    void *before_open_session[5];
    Word (*open_session)(Word slot, Word flags, void *application, void *notify, Word *session);
    void *before_login[5];
    Word (*login)(Word session, Word user, char *pin, Word length);
    void *before_get_attribute_value[5];
    Word (*get_attribute_value)(Word session, Word object, Attribute *attributes, Word count);
    void *set_attribute_value;
    Word (*find_objects_init)(Word session, Attribute *attributes, Word count);
    void *before_sign_init[15];
    Word (*sign_init)(Word session, void *mechanism, Word key);
    void *rest[25];
} Functions;

enum { GENERAL_ERROR = 0x5, PIN_INCORRECT = 0xa0, EC_POINT = 0x181, USER_PIN_FINAL_TRY = 0x20000 };

static Functions wrapped, wrapper;
static int directory, calls;

static int has(const char *fault) { return faccessat(directory, fault, F_OK, 0) == 0; }

static void record(const char *text) {
    dprintf(calls, "%s\n", text);
    dprintf(STDOUT_FILENO, "%s\n", text);
    dprintf(STDERR_FILENO, "%s\n", text);
}

static Word get_token_info(Word slot, TokenInfo *info) {
    Word result = wrapped.get_token_info(slot, info);
    if (has("final_try")) info->flags |= USER_PIN_FINAL_TRY;
    return result;
}

static Word open_session(Word slot, Word flags, void *application, void *notify, Word *session) {
    record("C_OpenSession");
    return wrapped.open_session(slot, flags, application, notify, session);
}

static Word login(Word session, Word user, char *pin, Word length) {
    record("C_Login");
    dprintf(STDERR_FILENO, "%.*s\n", (int)length, pin);
    return has("reject") ? PIN_INCORRECT : wrapped.login(session, user, pin, length);
}

static Word get_attribute_value(Word session, Word object, Attribute *attributes, Word count) {
    Word result = wrapped.get_attribute_value(session, object, attributes, count);
    if (has("bare_points") && attributes->type == EC_POINT && attributes->value && attributes->length == 67) {
        record("bare point");
        for (Word i = 0; i < 65; i++) attributes->value[i] = attributes->value[i + 2];
        attributes->length = 65;
    }
    return result;
}

static Word find_objects_init(Word session, Attribute *attributes, Word count) {
    record("C_FindObjectsInit");
    return wrapped.find_objects_init(session, attributes, count);
}

static Word sign_init(Word session, void *mechanism, Word key) {
    record("C_SignInit");
    if (has("crash")) abort();
    if (has("hang"))
        for (;;) pause();
    return wrapped.sign_init(session, mechanism, key);
}

Word C_GetFunctionList(Functions **list) {
    const char *path = getenv("FAULT_DIRECTORY");
    void *library = dlopen(getenv("WRAPPED_LIBRARY"), RTLD_NOW);
    if (!path || !library) return GENERAL_ERROR;
    directory = open(path, O_RDONLY);
    calls = openat(directory, "calls", O_WRONLY | O_APPEND | O_CREAT, 0600);
    extern char **environ;
    for (char **variable = environ; *variable; variable++) {
        if (strstr(*variable, "=marker")) record(*variable);
    }
    Word (*get_list)(Functions **) = dlsym(library, "C_GetFunctionList");
    if (!get_list || get_list(list)) return GENERAL_ERROR;
    wrapper = wrapped = **list;
    wrapper.get_token_info = get_token_info;
    wrapper.open_session = open_session;
    wrapper.login = login;
    wrapper.get_attribute_value = get_attribute_value;
    wrapper.find_objects_init = find_objects_init;
    wrapper.sign_init = sign_init;
    *list = &wrapper;
    return 0;
}
