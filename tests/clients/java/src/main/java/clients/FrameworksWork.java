package clients;

import static clients.Checks.same;
import static clients.Checks.until;

import java.time.Duration;
import java.util.Map;
import java.util.TreeMap;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;

import org.redisson.Redisson;
import org.redisson.api.RLock;
import org.redisson.api.RMapCache;
import org.redisson.api.RedissonClient;
import org.redisson.api.map.event.EntryExpiredListener;
import org.redisson.config.Config;
import org.springframework.context.ApplicationListener;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.data.redis.connection.lettuce.LettuceConnectionFactory;
import org.springframework.session.FindByIndexNameSessionRepository;
import org.springframework.session.Session;
import org.springframework.session.data.redis.RedisIndexedSessionRepository;
import org.springframework.session.data.redis.config.annotation.web.http.EnableRedisIndexedHttpSession;
import org.springframework.session.events.SessionExpiredEvent;

import redis.clients.jedis.Jedis;

/** Runs typical work of Redisson and Spring Session. */
final class FrameworksWork {
    private static final int TURNS = 30;

    private static RedissonClient redisson(int port) {
        var config = new Config();
        config.useSingleServer().setAddress("redis://127.0.0.1:" + port);
        return Redisson.create(config);
    }

    /** Runs in its own process. Each turn reads a number and writes the next one, which is correct only under the lock. */
    static final class Counter {
        public static void main(String[] args) {
            RedissonClient client = redisson(Integer.parseInt(args[0]));
            RLock lock = client.getLock("lock");
            var number = client.<Integer>getBucket("number");
            for (int i = 0; i < TURNS; i++) {
                lock.lock();
                try {
                    number.set(number.isExists() ? number.get() + 1 : 1);
                } finally {
                    lock.unlock();
                }
            }
            client.shutdown();
        }
    }

    private static void redissonLocksBetweenProcesses() throws Exception {
        var argv = new ProcessBuilder(ProcessHandle.current().info().command().orElse("java"), "-cp", System.getProperty("java.class.path"),
                "clients.FrameworksWork$Counter", "" + Checks.port).inheritIO();
        Process[] both = {argv.start(), argv.start()};
        for (Process process : both) {
            same(process.waitFor(), 0);
        }
        RedissonClient client = redisson(Checks.port);
        same(client.<Integer>getBucket("number").get(), 2 * TURNS);
        client.shutdown();
    }

    private static void redissonTellsWhatExpired() throws Exception {
        RedissonClient client = redisson(Checks.port);
        RMapCache<String, String> cache = client.getMapCache("cache");
        var expired = new CompletableFuture<String>();
        cache.addListener((EntryExpiredListener<String, String>) event -> expired.complete(event.getKey() + event.getValue()));
        cache.put("kept", "1");
        cache.put("gone", "2", 1, TimeUnit.SECONDS);
        same(cache.get("gone"), "2");
        same(expired.get(15, TimeUnit.SECONDS), "gone2");
        same(cache.readAllMap(), Map.of("kept", "1"));
        client.shutdown();
    }

    @Configuration
    @EnableRedisIndexedHttpSession(maxInactiveIntervalInSeconds = 2)
    static class Sessions {
        static final CompletableFuture<String> EXPIRED = new CompletableFuture<>();

        @Bean
        LettuceConnectionFactory connectionFactory() {
            return new LettuceConnectionFactory("127.0.0.1", Checks.port);
        }

        @Bean
        ApplicationListener<SessionExpiredEvent> listener() {
            return event -> EXPIRED.complete(event.getSessionId());
        }
    }

    private static <S extends Session> String save(FindByIndexNameSessionRepository<S> sessions) {
        S session = sessions.createSession();
        session.setMaxInactiveInterval(Duration.ofSeconds(2));
        session.setAttribute(FindByIndexNameSessionRepository.PRINCIPAL_NAME_INDEX_NAME, "ann");
        sessions.save(session);
        same(sessions.findByPrincipalName("ann").keySet().contains(session.getId()), true);
        return session.getId();
    }

    private static void springSessionsExpire() throws Exception {
        try (var context = new AnnotationConfigApplicationContext(Sessions.class); var c = new Jedis("127.0.0.1", Checks.port)) {
            String flags = c.configGet("notify-keyspace-events").get("notify-keyspace-events");
            same(flags.contains("E") && (flags.contains("A") || flags.contains("g") && flags.contains("x")), true);
            var sessions = context.getBean(RedisIndexedSessionRepository.class);
            String id = save(sessions);
            same(Sessions.EXPIRED.get(20, TimeUnit.SECONDS), id);
            until(() -> sessions.findByPrincipalName("ann").isEmpty());
        }
    }

    private static void prepare() {
        try (var c = new Jedis("127.0.0.1", Checks.port)) {
            c.flushAll();
        }
    }

    public static void main(String[] args) {
        Map<String, Checks.Check> checks = new TreeMap<>();
        checks.put("redisson_locks_between_processes", FrameworksWork::redissonLocksBetweenProcesses);
        checks.put("redisson_tells_what_expired", FrameworksWork::redissonTellsWhatExpired);
        checks.put("spring_sessions_expire", FrameworksWork::springSessionsExpire);
        Checks.main(args, FrameworksWork::prepare, checks);
    }
}
