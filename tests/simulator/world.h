/* tests/simulator/world.h: the simulated world. It is one piece of shared memory, at the same
 * address in every process. Only the thread that holds the baton runs, so nothing here needs a lock.
 * Both the launcher and the preloaded library link scheduler.c and wire.c, which work on it. */
#ifndef MOON_SIMULATOR_WORLD_H
#define MOON_SIMULATOR_WORLD_H

#include <errno.h>
#include <netinet/in.h>
#include <poll.h>
#include <pthread.h>
#include <signal.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

/* All times are in nanoseconds since the start of the run. */
#define US 1000ull
#define MS 1000000ull
#define SECOND 1000000000ull
#define NEVER UINT64_MAX
#define MILLION 1000000u
#define MIN(a, b) ((a) < (b) ? (a) : (b))

#define WORLD_FILE "/dev/shm/world"
#define UNDO_FOLDER "/dev/shm/undo"
#define FILES_FOLDER "/dev/shm/tmp"
#define LAUNCHER_PID 1
#define DRIVER_PID 2
#define EXIT_GAVE_UP 98
#define EXIT_CANNOT_RUN 99
#define W ((struct world *)0x200000000000)

enum {
    PROCESSES_MAX = 128,
    THREADS_MAX = 2048,
    FDS_MAX = 4096,
    OBJECTS_MAX = 8192,
    HOSTS_MAX = 32,
    PACKETS_MAX = 1 << 18,
    RING_BYTES = 1 << 21,
    WATCHES_MAX = 8,
    TRACE_BYTES = 1 << 29,
};

/* The registration of an object with an epoll. */
struct watch {
    struct object *epoll, *object;
    /* The link in the epoll's list of watches that may be ready. */
    struct watch *next;
    bool is_queued;
    uint32_t events;
    uint64_t data;
};

/* One end of a TCP connection. */
struct connection {
    struct sockaddr_in here, there;
    /* NULL before the connection is made, and once the other end is closed. */
    struct object *peer;
    int peer_host, error;
    bool is_connecting, is_connected, is_reset, has_fin, has_sent_fin, resets_on_close;
    /* Its sender has found no room, and must be told when there is some. */
    bool was_full;
    /* Packets from and to the driver take no time, as on loopback. */
    bool is_instant;
    /* Positions in the stream that this end receives. `ring_start` lies at the ring's first byte. */
    uint64_t sent, arrived, taken, ring_start, capacity;
    /* A packet was lost, and all that follow wait for its retransmission. */
    uint64_t held_until, backoff;
    uint64_t keepalive, last_heard, last_sent, packets_sent;
};

/* What a simulated descriptor stands for. The descriptor itself is a real, unused one of the same
 * kind, which keeps its number, flags and options. */
struct object {
    enum object_kind { UNUSED, SOCKET, LISTENER, EPOLL, EVENTFD } kind;
    int refs, host;
    /* Tells this object from earlier ones in its place, whose packets may still be in flight. */
    uint64_t generation;
    struct watch watches[WATCHES_MAX];
    /* A thread polls this object among others. */
    bool is_polled;
    struct connection tcp;
    /* Links a listener to the connections that it has not accepted yet. */
    struct object *backlog;
    /* An epoll's watches that may be ready, and the number of real descriptors that it watches. */
    struct watch *ready;
    int real_fds;
    /* An eventfd's value. */
    uint64_t count;
};

struct process {
    int pid, host;
    struct process *parent;
    bool is_alive, is_paused, handles_sigchld;
    /* One bit for each pending signal. */
    uint64_t signals;
    uint64_t alarm_at;
    int parent_death_signal;
    struct object *fds[FDS_MAX];
};

struct thread {
    enum { FREE, RUNNABLE, BLOCKED } state;
    struct process *process;
    int tid;
    pthread_t handle;
    /* Two futexes: one on which it waits for its turn, and one on which its creator waits. */
    int baton, has_arrived;
    /* A blocked thread waits for wake(key) or for its deadline, and perhaps for wake_kernel(). */
    const void *key;
    uint64_t deadline, blocked_order;
    bool waits_for_kernel;
    /* It could run, but waits for a CPU. */
    bool is_preempted;
    bool is_syncing;
    uint64_t cpu_ns, preempted_ns, turns;
    /* How often it has read a clock since it last waited. */
    uint64_t readings;
};

struct packet {
    enum packet_kind { SYN, DATA, FIN, RESET, KEEPALIVE } kind;
    uint64_t at, order;
    struct object *to;
    uint64_t generation;
    /* The stream has arrived up to this position when the packet has. */
    uint64_t position;
};

/* The README explains these, and sim_set() changes them. */
struct weather {
    uint64_t delay_us, loss_ppm, preempt_percent, stall_ppm, stall_us, sync_us, keeps_undo;
};

struct world {
    uint64_t seed, now, next_alarm;
    /* The scheduler's random numbers, and those that programs ask for. */
    uint64_t chance, entropy;
    /* A counter that orders events of the same time. */
    uint64_t order;
    struct weather weather;
    bool is_cut[HOSTS_MAX][HOSTS_MAX];
    int64_t skew[HOSTS_MAX];

    struct thread *running;
    /* The first thread of a process that posix_spawn() is starting. */
    struct thread *spawning;
    /* A thread that has given up the baton for good, but may still run in libc. */
    int leaving_pid, leaving_tid;
    /* Threads wait for the addresses of these. */
    char child_key, signal_key, poll_key;

    char library[1024], why_ended[256];
    /* The inodes of the launcher's standard output and error, and the device of FILES_FOLDER. */
    uint64_t outside[2], files_device;
    int threads_used, objects_used, packets_used, ports_used;
    struct thread threads[THREADS_MAX];
    struct process processes[PROCESSES_MAX];
    struct object objects[OBJECTS_MAX];
    /* A binary heap, with the next packet to arrive at its top. */
    struct packet packets[PACKETS_MAX];
    char rings[OBJECTS_MAX][RING_BYTES];

    uint64_t hash, switches, trace_bytes;
    bool keeps_trace;
    char trace[TRACE_BYTES];
};

#define EACH_THREAD(t) for (struct thread *t = W->threads; t < W->threads + W->threads_used; t++)
#define EACH_PROCESS(p)                                                                            \
    for (struct process *p = W->processes; p < W->processes + PROCESSES_MAX; p++)
#define EACH_OBJECT(o) for (struct object *o = W->objects; o < W->objects + W->objects_used; o++)
#define EACH_WATCH(w, o) for (struct watch *w = (o)->watches; w < (o)->watches + WATCHES_MAX; w++)

/* Makes a system call that bypasses libc, and so the library. Returns -errno if it fails. */
static inline long kernel_call(long number, long a, long b, long c, long d, long e, long f)
{
    register long r10 __asm__("r10") = d, r8 __asm__("r8") = e, r9 __asm__("r9") = f;
    __asm__ volatile("syscall"
                     : "+a"(number)
                     : "D"(a), "S"(b), "d"(c), "r"(r10), "r"(r8), "r"(r9)
                     : "rcx", "r11", "memory");
    return number;
}
#define KERNEL_(name, a, b, c, d, e, f, ...)                                                       \
    kernel_call(SYS_##name, (long)(a), (long)(b), (long)(c), (long)(d), (long)(e), (long)(f))
#define KERNEL(...) KERNEL_(__VA_ARGS__, 0, 0, 0, 0, 0, 0)

/* ---- scheduler.c */

/* Returns the next number of a random stream. */
uint64_t next_random(uint64_t *stream);
/* Returns a number below the limit, from the scheduler's stream. */
uint64_t draw(uint64_t limit);
/* Adds an event to the trace. */
void note(const char *what, uint64_t number, const void *bytes, size_t length);
/* Ends the run, and says why. */
_Noreturn void give_up(const char *why);

void wake(const void *key);
/* Wakes the threads that wait for a real pipe or Unix socket, because one may have changed. */
void wake_kernel(void);
/* Picks the thread that runs next. If all sleep, the clock jumps to the next timer or packet. */
struct thread *choose(void);
void pass_baton(struct thread *to);

struct thread *thread_new(struct process *p);
/* Returns the first thread of a new process. */
struct thread *process_new(struct process *parent);
/* Does what exec and exit have in common: it ends the other threads, and closes every simulated
 * descriptor. */
void process_strip(struct process *p, struct thread *survivor);
void process_bury(struct process *p);
void process_signal(struct process *p, int number);

/* ---- wire.c */

struct object *object_new(enum object_kind kind, int host);
void object_release(struct object *o);
/* Wakes whatever waits for the object. */
void object_notify(struct object *o);
void watch_dequeue(struct watch *w);
/* Returns the host that an address belongs to, or -1. Loopback belongs to the host that asks. */
int host_of(struct in_addr address, int asking_host);
struct in_addr address_of(int host);
void transmit(enum packet_kind kind, struct object *to);
void keep_alive(struct object *o, uint64_t idle);
/* Delivers the packets that are due. Returns when the next one is. */
uint64_t deliver_packets(void);

#endif
