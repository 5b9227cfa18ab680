package clients;

import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.locks.LockSupport;
import redis.clients.jedis.CommandArguments;
import redis.clients.jedis.RedisClient;
import redis.clients.jedis.commands.ProtocolCommand;
import redis.clients.jedis.exceptions.JedisException;

/** Moves money by transactions with an id, in threads that share Jedis's default pool. test_transfers.py describes it. */
public final class Transfers {
    private static final ProtocolCommand TXN = () -> "TXN".getBytes();

    private static Object txn(RedisClient client, Object... words) {
        return client.executeCommand(new CommandArguments(TXN).addObjects(words));
    }

    private static void transfer(RedisClient client) {
        for (var random = ThreadLocalRandom.current(); ; LockSupport.parkNanos(2_000_000)) {
            try {
                Object id = txn(client, "BEGIN", "WITHID");
                txn(client, "DO", id, "DECRBY", "from:" + random.nextInt(50), "7");
                txn(client, "DO", id, "INCRBY", "to:" + random.nextInt(50), "7");
                txn(client, "COMMIT", id);
                System.out.println("ok");
            } catch (JedisException error) {
                System.out.println("error " + error.getMessage());
            }
        }
    }

    public static void main(String[] args) {
        RedisClient client = RedisClient.create("127.0.0.1", Integer.parseInt(args[0]));
        for (int i = 0; i < 4; i++) {
            new Thread(() -> transfer(client)).start();
        }
    }
}
