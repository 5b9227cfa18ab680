/* engines/graph/udf/engine.c: the main function of a JavaScript process. It loads JavaScriptCore,
 * which is an optional package, and runs runtime.js on the messages from standard input. JavaScript
 * has no I/O of its own, and the process can open no file or socket. A timer ends the process if it
 * takes too much memory or outlives the node. */
#include <dlfcn.h>
#include <fcntl.h>
#include <signal.h>
#include <stdlib.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/time.h>
#include <unistd.h>

#include "engines/child.h"
#include "engines/graph/udf/udf_priv.h"
#include "shard/base/buf.h"
#include "shard/base/num.h"
#include "shard/base/thread.h"
#include "udf_runtime.h"

#define WATCH_US 2000
#define SIGNAL_STACK_BYTES (128u << 10)
#define READ_BYTES 65536u

/* JavaScriptCore's C API. All its references are opaque pointers. */
typedef const void *js_ref;
typedef js_ref js_native(js_ref context, js_ref function, js_ref self, size_t count,
                         const js_ref *args, js_ref *error_out);
// clang-format off
#define JS_FUNCTIONS(X) \
    X(js_ref, JSGlobalContextCreate, (js_ref)) \
    X(js_ref, JSEvaluateScript, (js_ref, js_ref, js_ref, js_ref, int, js_ref *)) \
    X(js_ref, JSObjectCallAsFunction, (js_ref, js_ref, js_ref, size_t, const js_ref *, js_ref *)) \
    X(js_ref, JSObjectMakeFunctionWithCallback, (js_ref, js_ref, js_native *)) \
    X(js_ref, JSStringCreateWithUTF8CString, (const char *)) \
    X(size_t, JSStringGetMaximumUTF8CStringSize, (js_ref)) \
    X(size_t, JSStringGetUTF8CString, (js_ref, char *, size_t)) \
    X(void, JSStringRelease, (js_ref)) \
    X(js_ref, JSValueMakeString, (js_ref, js_ref)) \
    X(js_ref, JSValueToStringCopy, (js_ref, js_ref, js_ref *))
#define DECLARE(result, name, arguments) result (*name) arguments;
#define FIND(result, name, arguments) if ((*(void **)&js.name = dlsym(library, #name)) == NULL) return false;
// clang-format on
static struct {
    JS_FUNCTIONS(DECLARE)
} js;

static bool load_engine(void)
{
    void *library = dlopen("libjavascriptcoregtk-4.1.so.0", RTLD_NOW | RTLD_LOCAL);
    if (library == NULL) return false;
    JS_FUNCTIONS(FIND)
    return true;
}

/* A no-op that overrides libc's function, which Moon itself never calls. JavaScriptCore sets the
 * scheduling policy of each thread that it starts, and Debian's systemd unit for Redis kills a
 * process for that system call. */
__attribute__((used, visibility("default"))) int
pthread_setschedparam(pthread_t thread, int policy, const struct sched_param *parameters)
{
    (void)thread, (void)policy, (void)parameters;
    return 0;
}

/* ---- Confining the child process. */

static struct {
    pid_t node;
    int statm;
    uint64_t pages_max;
} watched;

/* Returns the process's private resident pages, and is safe in a signal handler. The fields of
 * statm are the total, the resident and the file-backed pages. */
static uint64_t private_pages(void)
{
    char text[128];
    uint64_t fields[3] = {0};
    ssize_t len = pread(watched.statm, text, sizeof text, 0);
    for (ssize_t i = 0, field = 0; i < len && field < 3; i++)
        if (text[i] == ' ')
            field++;
        else
            fields[field] = 10 * fields[field] + (uint64_t)(text[i] - '0');
    return fields[1] - fields[2];
}

static void watch(int signal_number)
{
    (void)signal_number;
    if (getppid() != watched.node) _exit(0);
    if (private_pages() > watched.pages_max) _exit(UDF_EXIT_MEMORY);
}

/* The timer counts CPU time, so an idle process does not wake up. Its handler needs a stack of its
 * own, because a signal's frame on the interpreter's stack can end up in a JavaScript value. */
static bool confine(uint64_t bytes)
{
    const struct itimerval timer = {.it_interval.tv_usec = WATCH_US, .it_value.tv_usec = WATCH_US};
    const struct sigaction action = {.sa_handler = watch, .sa_flags = SA_RESTART | SA_ONSTACK};
    static uint8_t signal_stack[SIGNAL_STACK_BYTES];
    const stack_t stack = {.ss_sp = signal_stack, .ss_size = sizeof signal_stack};
    watched.statm = open("/proc/self/statm", O_RDONLY | O_CLOEXEC);
    watched.pages_max = private_pages() + bytes / (uint64_t)sysconf(_SC_PAGESIZE);
    return watched.statm >= 0 && sigaltstack(&stack, NULL) == 0 &&
           sigaction(SIGPROF, &action, NULL) == 0 && setitimer(ITIMER_PROF, &timer, NULL) == 0 &&
           setrlimit(RLIMIT_NOFILE, &(struct rlimit){0}) == 0;
}

/* Resets the state that the process has inherited from a shard's thread, and makes it the OOM
 * killer's first choice. */
static void leave_node(void)
{
    sigset_t none;
    watched.node = getppid();
    thread_unpin(watched.node);
    /* Ignore Ctrl-C, which reaches the node's whole process group. */
    (void)signal(SIGINT, SIG_IGN);
    (void)sigemptyset(&none);
    (void)sigprocmask(SIG_SETMASK, &none, NULL);
    (void)prctl(PR_SET_NAME, "moon-udf");
    (void)setrlimit(RLIMIT_CORE, &(struct rlimit){0});
    int score = open("/proc/self/oom_score_adj", O_WRONLY | O_CLOEXEC);
    if (score >= 0 && write(score, "1000", 4) >= 0) (void)close(score);
}

/* ---- the two functions that runtime.js gets */

static struct buf message = {.tag = MEM_EXEC};

static void write_message(js_ref text)
{
    size_t room = js.JSStringGetMaximumUTF8CStringSize(text);
    char *at = (char *)buf_room(&message, room);
    for (char *end = at + js.JSStringGetUTF8CString(text, at, room); at < end;) {
        ssize_t n = write(STDOUT_FILENO, at, (size_t)(end - at));
        if (n <= 0) _exit(0);
        at += n;
    }
}

/* Sends its argument, if it has one, and returns the next message. A message that is not UTF-8 comes as an empty string. */
static js_ref exchange(js_ref context, js_ref function, js_ref self, size_t count,
                       const js_ref *args, js_ref *error_out)
{
    (void)function;
    (void)self;
    js_ref text = count > 0 ? js.JSValueToStringCopy(context, args[0], error_out) : NULL;
    if (count > 0 && text == NULL) _exit(UDF_EXIT_MEMORY);
    if (text != NULL) {
        write_message(text);
        js.JSStringRelease(text);
    }
    while (message.len == 0 || message.data[message.len - 1] != 0) {
        ssize_t n = read(STDIN_FILENO, buf_room(&message, READ_BYTES), READ_BYTES);
        if (n <= 0) _exit(0);
        message.len += (size_t)n;
    }
    text = js.JSStringCreateWithUTF8CString((const char *)message.data);
    js_ref value = js.JSValueMakeString(context, text);
    js.JSStringRelease(text);
    message.len = 0;
    if (message.cap > 4 * READ_BYTES) buf_free(&message);
    return value;
}

/* Runs a script in the global scope. The arguments are its code and its name. */
static js_ref evaluate(js_ref context, js_ref function, js_ref self, size_t count,
                       const js_ref *args, js_ref *error_out)
{
    (void)self;
    (void)count;
    js_ref code = js.JSValueToStringCopy(context, args[0], NULL);
    js_ref name = js.JSValueToStringCopy(context, args[1], NULL);
    if (code == NULL || name == NULL) _exit(UDF_EXIT_MEMORY);
    (void)js.JSEvaluateScript(context, code, NULL, name, 1, error_out);
    js.JSStringRelease(code);
    js.JSStringRelease(name);
    return function;
}

static int engine_main(const char *memory_limit)
{
    uint64_t bytes;
    if (!num_parse_u64(bytes_of(memory_limit), &bytes)) return 1;
    leave_node();
    /* Use only the interpreter, which needs no executable memory. The garbage collector paces
     * itself by the RAM size, so set that to the memory limit. */
    (void)setenv("JSC_useJIT", "false", 1);
    (void)setenv("JSC_useWasm", "false", 1);
    (void)setenv("JSC_useConcurrentGC", "false",
                 1); /* A concurrent collector thread could fall behind on a busy machine. */
    /* No helper threads either. Version 2.54 sets their scheduling by a raw system call, for which
     * Debian's systemd unit for Redis kills the process. */
    (void)setenv("JSC_numberOfGCMarkers", "1", 1);
    (void)setenv("JSC_forceRAMSize", bytes <= UINT32_MAX ? memory_limit : "4294967295", 1);
    if (!load_engine()) _exit(UDF_EXIT_NO_ENGINE);
    js_ref context = js.JSGlobalContextCreate(NULL);
    js_ref serve = js.JSEvaluateScript(
        context, js.JSStringCreateWithUTF8CString((const char *)udf_runtime), NULL, NULL, 1, NULL);
    const js_ref natives[] = {js.JSObjectMakeFunctionWithCallback(context, NULL, exchange),
                              js.JSObjectMakeFunctionWithCallback(context, NULL, evaluate)};
    if (serve != NULL && confine(bytes))
        (void)js.JSObjectCallAsFunction(context, serve, NULL, COUNT_OF(natives), natives, NULL);
    _exit(1);
}

int engines_run_child(int argc, char **argv)
{
    return argc == 3 && strcmp(argv[1], GUDF_ENGINE_FLAG) == 0 ? engine_main(argv[2]) : -1;
}
