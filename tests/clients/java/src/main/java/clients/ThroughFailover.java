package clients;

import io.lettuce.core.RedisURI;
import io.lettuce.core.cluster.ClusterClientOptions;
import io.lettuce.core.cluster.ClusterTopologyRefreshOptions;
import java.time.Duration;
import java.util.Set;
import java.util.function.BiConsumer;
import redis.clients.jedis.HostAndPort;

/** Runs Jedis or Lettuce as a cluster client while primaries change. test_failover_clients.py describes what it must do. */
public final class ThroughFailover {
    private static final int KEYS = 12;

    private static BiConsumer<String, String> jedis(int port) {
        return redis.clients.jedis.RedisClusterClient.builder().nodes(Set.of(new HostAndPort("127.0.0.1", port))).build()::sadd;
    }

    private static BiConsumer<String, String> sentinelJedis(int port) {
        return redis.clients.jedis.RedisSentinelClient.builder().masterName("mymaster").sentinels(Set.of(new HostAndPort("127.0.0.1", port))).build()::sadd;
    }

    private static BiConsumer<String, String> lettuce(int port) {
        return io.lettuce.core.cluster.RedisClusterClient.create(RedisURI.create("127.0.0.1", port)).connect().sync()::sadd;
    }

    private static BiConsumer<String, String> tunedLettuce(int port) {
        var client = io.lettuce.core.cluster.RedisClusterClient.create(
                RedisURI.Builder.redis("127.0.0.1", port).withTimeout(Duration.ofSeconds(2)).build());
        var refresh = ClusterTopologyRefreshOptions.builder().enablePeriodicRefresh(Duration.ofSeconds(2)).build();
        client.setOptions(ClusterClientOptions.builder().topologyRefreshOptions(refresh).build());
        return client.connect().sync()::sadd;
    }

    public static void main(String[] args) throws InterruptedException {
        int port = Integer.parseInt(args[0]);
        String library = args[1];
        BiConsumer<String, String> add = null;
        for (int done = 0; ; Thread.sleep(20)) {
            try {
                if (add == null) {
                    add = switch (library) {
                        case "jedis" -> jedis(port);
                        case "jedis-sentinel" -> sentinelJedis(port);
                        case "lettuce" -> lettuce(port);
                        default -> tunedLettuce(port);
                    };
                }
                add.accept(library + ":" + done % KEYS, String.valueOf(done));
                System.out.println("ok " + done++);
            } catch (RuntimeException error) {
                System.out.println("error " + error);
            }
        }
    }
}
