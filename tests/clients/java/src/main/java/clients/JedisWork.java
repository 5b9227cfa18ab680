package clients;

import static clients.Checks.fails;
import static clients.Checks.restart;
import static clients.Checks.same;
import static clients.Checks.until;

import java.util.ArrayList;
import java.util.Arrays;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeSet;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.LinkedBlockingQueue;

import redis.clients.jedis.DefaultJedisClientConfig;
import redis.clients.jedis.GeoCoordinate;
import redis.clients.jedis.HostAndPort;
import redis.clients.jedis.JedisPubSub;
import redis.clients.jedis.JedisShardedPubSub;
import redis.clients.jedis.Protocol;
import redis.clients.jedis.RedisClient;
import redis.clients.jedis.RedisClusterClient;
import redis.clients.jedis.Response;
import redis.clients.jedis.StreamEntryID;
import redis.clients.jedis.args.GeoUnit;
import redis.clients.jedis.csc.CacheConfig;
import redis.clients.jedis.exceptions.JedisConnectionException;
import redis.clients.jedis.params.SetParams;
import redis.clients.jedis.params.XAutoClaimParams;
import redis.clients.jedis.params.XReadGroupParams;
import redis.clients.jedis.resps.Tuple;

/** Runs typical work of Jedis, with a single node and with a cluster. */
final class JedisWork {
    private interface Work {
        void run(RedisClient c) throws Exception;
    }

    private static DefaultJedisClientConfig.Builder config() {
        return DefaultJedisClientConfig.builder();
    }

    private static RedisClient client(DefaultJedisClientConfig.Builder config) {
        return RedisClient.builder().hostAndPort("127.0.0.1", Checks.port).clientConfig(config.build()).build();
    }

    private static RedisClusterClient cluster() {
        return RedisClusterClient.builder().nodes(Set.of(new HostAndPort("127.0.0.1", Checks.clusterPort))).build();
    }

    private static void eachProtocol(Work work) throws Exception {
        for (var config : List.of(config().resp2(), config().resp3())) {
            try (RedisClient c = client(config)) {
                c.flushAll();
                work.run(c);
            }
        }
    }

    private static void prepare() {
        try (RedisClient c = client(config()); RedisClusterClient d = cluster()) {
            c.flushAll();
            d.flushAll();
        }
    }

    private static void typesComeBack() throws Exception {
        eachProtocol(c -> {
            same(c.set("s", "wért", SetParams.setParams().ex(100)), "OK");
            same(c.get("s"), "wért");
            same(c.set("s", "x", SetParams.setParams().nx()), null);
            same(c.incrByFloat("f", 0.1), 0.1);
            same(c.hset("h", Map.of("a", "1", "b", "2")), 2L);
            same(c.hgetAll("h"), Map.of("a", "1", "b", "2"));
            c.zadd("z", Map.of("one", 1.0, "half", 0.5));
            same(c.zrangeWithScores("z", 0, -1), List.of(new Tuple("half", 0.5), new Tuple("one", 1.0)));
            same(c.mget("s", "none"), Arrays.asList("wért", null));
            same(c.sadd("set", "1", "2"), 2L);
            c.geoadd("g", 13.361389, 38.115556, "Palermo");
            same(c.geosearch("g", new GeoCoordinate(13, 38), 100, GeoUnit.KM).get(0).getMemberByString(), "Palermo");
            var seen = new TreeSet<String>();
            for (var keys = c.scanIteration(2, "*"); !keys.isIterationCompleted();) {
                seen.addAll(keys.nextBatch().getResult());
            }
            same(seen, new TreeSet<>(List.of("f", "g", "h", "s", "set", "z")));
            fails("WRONGTYPE", () -> c.incr("h"));
        });
    }

    private static void pipelinesAnswerInOrder() throws Exception {
        try (RedisClient c = client(config()); var pipe = c.pipelined()) {
            List<Response<String>> replies = new ArrayList<>();
            for (int i = 0; i < 3000; i++) {
                pipe.set("p:" + i, "" + i);
                replies.add(pipe.get("p:" + i));
            }
            Response<Long> wrong = pipe.lpush("p:1", "x");
            pipe.sync();
            for (int i = 0; i < 3000; i++) {
                same(replies.get(i).get(), "" + i);
            }
            fails("WRONGTYPE", wrong::get);
        }
    }

    private static void transactionsWatch() throws Exception {
        try (RedisClient c = client(config())) {
            try (var lost = c.transaction(false)) {
                lost.watch("n");
                c.set("n", "10"); // Another connection changes the key in between.
                lost.multi();
                lost.incr("n");
                same(lost.exec(), null);
            }
            try (var won = c.multi()) {
                won.incr("n");
                won.get("n");
                same(won.exec(), List.of(11L, "11"));
            }
        }
    }

    private static void messagesArrive() throws Exception {
        eachProtocol(c -> {
            BlockingQueue<String> heard = new LinkedBlockingQueue<>();
            var subscriber = new JedisPubSub() {
                @Override
                public void onMessage(String channel, String message) {
                    heard.add(channel + " " + message);
                }

                @Override
                public void onPMessage(String pattern, String channel, String message) {
                    heard.add(pattern + " " + channel + " " + message);
                }

                @Override
                public void onSubscribe(String channel, int count) {
                    heard.add("subscribed");
                }
            };
            var done = CompletableFuture.runAsync(() -> c.subscribe(subscriber, "news"));
            same(heard.take(), "subscribed");
            subscriber.psubscribe("n?ws*");
            until(() -> c.publish("news", "one") == 2);
            until(() -> heard.contains("news one") && heard.contains("n?ws* news one"));
            subscriber.unsubscribe();
            subscriber.punsubscribe();
            done.join();
        });
    }

    private static void blockingWaitsAndEnds() throws Exception {
        try (RedisClient c = client(config())) {
            same(c.blpop(0.05, "none"), null);
            var popped = CompletableFuture.supplyAsync(() -> c.blpop(20.0, "q:1", "q:2"));
            until(() -> c.info("clients").contains("blocked_clients:1"));
            c.rpush("q:2", "job");
            same(popped.join().getKey() + popped.join().getValue(), "q:2job");
        }
    }

    private static void streamsServeGroups() throws Exception {
        eachProtocol(c -> {
            c.xgroupCreate("jobs", "workers", new StreamEntryID(0, 0), true);
            List<StreamEntryID> ids = new ArrayList<>();
            for (int i = 0; i < 10; i++) {
                ids.add(c.xadd("jobs", StreamEntryID.NEW_ENTRY, Map.of("n", "" + i)));
            }
            var unread = Map.of("jobs", StreamEntryID.XREADGROUP_UNDELIVERED_ENTRY);
            var entries = c.xreadGroup("workers", "ann", XReadGroupParams.xReadGroupParams().count(4).block(1000), unread).get(0).getValue();
            same(entries.size(), 4);
            same(entries.get(3).getID() + entries.get(3).getFields().get("n"), ids.get(3) + "3");
            same(c.xack("jobs", "workers", ids.get(0), ids.get(1), ids.get(2)), 3L);
            same(c.xpending("jobs", "workers").getConsumerMessageCount(), Map.of("ann", 1L));
            var claimed = c.xautoclaim("jobs", "workers", "ben", 0, new StreamEntryID(0, 0), new XAutoClaimParams());
            same(claimed.getValue().get(0).getID(), ids.get(3));
            same(c.xinfoStream("jobs").getLength(), 10L);
        });
    }

    private static void scriptsAndFunctionsRun() throws Exception {
        try (RedisClient c = client(config())) {
            String add = "return redis.call('INCRBY', KEYS[1], ARGV[1])";
            c.scriptFlush();
            fails("NOSCRIPT", () -> c.evalsha("0123456789012345678901234567890123456789"));
            String sha = c.scriptLoad(add);
            same(c.evalsha(sha, 1, "n", "5"), 5L);
            same(c.eval("return {1, 'two', false, {3}}"), Arrays.asList(1L, "two", null, List.of(3L)));
            c.functionLoadReplace("#!lua name=lib\nredis.register_function('f', function(k, a) return k[1] .. a[1] end)");
            same(c.fcall("f", List.of("k"), List.of("a")), "ka");
        }
    }

    private static void usersAreHeldToTheirRules() throws Exception {
        try (RedisClient c = client(config())) {
            c.sendCommand(Protocol.Command.ACL, "SETUSER", "ann", "on", ">secret", "~ann:*", "+get", "+set", "+client", "+hello");
            try (RedisClient ann = client(config().user("ann").password("secret"))) {
                ann.set("ann:k", "1");
                fails("NOPERM", () -> ann.get("k"));
                fails("NOPERM", () -> ann.del("ann:k"));
            }
            fails("WRONGPASS", () -> client(config().user("ann").password("wrong")).get("ann:k"));
            c.sendCommand(Protocol.Command.ACL, "DELUSER", "ann");
        }
    }

    private static void tlsWorks() throws Exception {
        var config = config().ssl(true).sslSocketFactory(Checks.tls().getSocketFactory()).build();
        try (RedisClient c = RedisClient.builder().hostAndPort("localhost", Checks.tlsPort).clientConfig(config).build()) {
            String value = "x".repeat(300000);
            same(c.set("big", value), "OK");
            same(c.get("big"), value);
        }
    }

    private static void cachedValuesAreInvalidated() throws Exception {
        try (RedisClient other = client(config())) {
            if (other.info("server").contains("redis_version:7.0")) {
                throw new Checks.Skip("Jedis wants 7.4");
            }
            try (RedisClient c = RedisClient.builder().hostAndPort("127.0.0.1", Checks.port).clientConfig(config().resp3().build())
                    .cacheConfig(CacheConfig.builder().maxSize(100).build()).build()) {
                other.set("k", "1");
                same(c.get("k") + c.get("k"), "11");
                same(c.getCache().getStats().getHitCount(), 1L);
                other.set("k", "2");
                until(() -> c.get("k").equals("2"));
            }
        }
    }

    private static void theClientComesBackAfterARestart() throws Exception {
        try (RedisClient c = client(config())) {
            c.set("kept", "1");
            restart();
            until(() -> {
                try { // The pool notices a closed connection only when it is used.
                    return c.get("kept").equals("1");
                } catch (JedisConnectionException ended) {
                    return false;
                }
            });
        }
    }

    private static void clusterCommandsFindTheirNode() throws Exception {
        try (RedisClusterClient c = cluster(); var pipe = c.pipelined()) {
            for (int i = 0; i < 50; i++) {
                pipe.set("k" + i, "" + i);
            }
            pipe.sync();
            same(c.get("k49"), "49");
            same(c.mset("{t}a", "1", "{t}b", "2"), "OK");
            same(c.mget("{t}a", "{t}b"), List.of("1", "2"));
            fails("slot", () -> c.rename("k1", "k2"));
            same(c.getClusterNodes().size(), 1);
            same(c.dbSize(), 52L);
        }
    }

    private static void clusterMessagesArrive() throws Exception {
        try (RedisClusterClient c = cluster()) {
            var heard = new CompletableFuture<String>();
            var subscriber = new JedisShardedPubSub() {
                @Override
                public void onSMessage(String channel, String message) {
                    heard.complete(channel + " " + message);
                    sunsubscribe();
                }
            };
            var done = CompletableFuture.runAsync(() -> c.ssubscribe(subscriber, "shard"));
            until(() -> c.spublish("shard", "one") == 1);
            same(heard.join(), "shard one");
            done.join();
        }
    }

    public static void main(String[] args) {
        Map<String, Checks.Check> checks = new LinkedHashMap<>();
        checks.put("types_come_back", JedisWork::typesComeBack);
        checks.put("pipelines_answer_in_order", JedisWork::pipelinesAnswerInOrder);
        checks.put("transactions_watch", JedisWork::transactionsWatch);
        checks.put("messages_arrive", JedisWork::messagesArrive);
        checks.put("blocking_waits_and_ends", JedisWork::blockingWaitsAndEnds);
        checks.put("streams_serve_groups", JedisWork::streamsServeGroups);
        checks.put("scripts_and_functions_run", JedisWork::scriptsAndFunctionsRun);
        checks.put("users_are_held_to_their_rules", JedisWork::usersAreHeldToTheirRules);
        checks.put("tls_works", JedisWork::tlsWorks);
        checks.put("cached_values_are_invalidated", JedisWork::cachedValuesAreInvalidated);
        checks.put("the_client_comes_back_after_a_restart", JedisWork::theClientComesBackAfterARestart);
        checks.put("cluster_commands_find_their_node", JedisWork::clusterCommandsFindTheirNode);
        checks.put("cluster_messages_arrive", JedisWork::clusterMessagesArrive);
        Checks.main(args, JedisWork::prepare, checks);
    }
}
