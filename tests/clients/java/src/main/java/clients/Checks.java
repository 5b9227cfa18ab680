package clients;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.KeyFactory;
import java.security.KeyStore;
import java.security.cert.Certificate;
import java.security.cert.CertificateFactory;
import java.security.spec.PKCS8EncodedKeySpec;
import java.util.Base64;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.TimeUnit;

import javax.net.ssl.KeyManagerFactory;
import javax.net.ssl.SSLContext;
import javax.net.ssl.TrustManagerFactory;

/**
 * Shared by the programs of this folder. Each check prints one line.
 *
 * <pre>java -cp … PROGRAM PORT TLS_PORT CLUSTER_PORT CERTS [WORD]</pre>
 *
 * CERTS holds ca.pem, client.pem and client.key. Only checks with WORD in their name run, if it is given.
 */
final class Checks {
    interface Check {
        void run() throws Exception;
    }

    /** The server is too old for the feature being checked. */
    static final class Skip extends Exception {
        Skip(String why) {
            super(why);
        }
    }

    static int port, tlsPort, clusterPort;
    static Path certs;
    private static final int SECONDS_MAX = 180;

    private Checks() {}

    static void same(Object got, Object want) {
        if (!Objects.equals(got, want)) {
            throw new AssertionError("got " + got + ", want " + want);
        }
    }

    /** Expects an error that contains this text. */
    static void fails(String text, Check check) throws Exception {
        try {
            check.run();
        } catch (RuntimeException error) {
            for (Throwable e = error; e != null; e = e.getCause()) {
                if (String.valueOf(e.getMessage()).contains(text)) {
                    return;
                }
            }
            throw error;
        }
        throw new AssertionError("did not fail: " + text);
    }

    static void until(Callable<Boolean> truth) throws Exception {
        for (long deadline = System.nanoTime() + TimeUnit.SECONDS.toNanos(20); !truth.call(); Thread.sleep(5)) {
            if (System.nanoTime() > deadline) {
                throw new AssertionError("not within 20 s");
            }
        }
    }

    /** Asks the test that started this program to restart the server on the same port and data, and waits until it serves. */
    static void restart() throws IOException {
        System.out.println("restart");
        while (System.in.read() != '\n') {
            // Skip the rest of the line.
        }
    }

    /** Trusts the server's CA and presents a client certificate. */
    static SSLContext tls() throws Exception {
        CertificateFactory x509 = CertificateFactory.getInstance("X.509");
        KeyStore store = KeyStore.getInstance("PKCS12");
        store.load(null, null);
        try (var ca = Files.newInputStream(certs.resolve("ca.pem")); var own = Files.newInputStream(certs.resolve("client.pem"))) {
            store.setCertificateEntry("ca", x509.generateCertificate(ca));
            byte[] key = Base64.getMimeDecoder().decode(Files.readString(certs.resolve("client.key")).replaceAll("-----.*-----", ""));
            store.setKeyEntry("own", KeyFactory.getInstance("EC").generatePrivate(new PKCS8EncodedKeySpec(key)), new char[0],
                    new Certificate[] {x509.generateCertificate(own)});
        }
        var trusted = TrustManagerFactory.getInstance(TrustManagerFactory.getDefaultAlgorithm());
        trusted.init(store);
        var shown = KeyManagerFactory.getInstance(KeyManagerFactory.getDefaultAlgorithm());
        shown.init(store, new char[0]);
        SSLContext context = SSLContext.getInstance("TLS");
        context.init(shown.getKeyManagers(), trusted.getTrustManagers(), null);
        return context;
    }

    /** Runs all checks in order, calling prepare before each, and exits. */
    static void main(String[] args, Check prepare, Map<String, Check> checks) {
        port = Integer.parseInt(args[0]);
        tlsPort = Integer.parseInt(args[1]);
        clusterPort = Integer.parseInt(args[2]);
        certs = Path.of(args[3]);
        int status = 0;
        ExecutorService runner = Executors.newSingleThreadExecutor();
        for (var check : checks.entrySet()) {
            if (args.length > 4 && !check.getKey().contains(args[4])) {
                continue;
            }
            try {
                runner.submit(() -> {
                    prepare.run();
                    check.getValue().run();
                    return null;
                }).get(SECONDS_MAX, TimeUnit.SECONDS);
                System.out.println("ok " + check.getKey());
            } catch (Exception error) {
                if (error.getCause() instanceof Skip) {
                    System.out.println("skip " + check.getKey() + " " + error.getCause().getMessage());
                    continue;
                }
                System.out.println("FAIL " + check.getKey());
                error.printStackTrace(System.out);
                status = 1;
            }
        }
        System.exit(status);
    }
}
