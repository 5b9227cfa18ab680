"""Creates certificates for tests with the openssl program."""
import pathlib
import ssl
import subprocess
import tempfile


def run(*argv):
    subprocess.run(argv, check=True, capture_output=True, timeout=60)


class Certificates:
    """A CA and the certificates that it signs."""

    def __init__(self, folder, issuer=None, days=2):
        self.folder, self.ca, self.intermediates = folder, folder / "ca.pem", ""
        signed = ["-CA", issuer.ca, "-CAkey", issuer.folder / "ca.key"] if issuer else []
        run("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-days", str(days),
            "-addext", "keyUsage=critical,keyCertSign,cRLSign",  # Python 3.13 and later refuse a CA without it.
            "-subj", f"/CN={folder.name}", "-keyout", folder / "ca.key", "-out", self.ca, *signed)
        if issuer:
            self.intermediates = self.ca.read_text() + issuer.intermediates

    def subordinate(self, days=2):
        """An intermediate authority. The certificates that it makes come with their chain."""
        return Certificates(pathlib.Path(tempfile.mkdtemp(dir=self.folder)), self, days)

    def revoke(self, *certificates, outdated=False, extension=""):
        """Returns the text of a revocation list with these certificates. `extension` is a line of OpenSSL's configuration."""
        (self.folder / "index").write_text("")
        (self.folder / "ca.cnf").write_text(f"[ca]\ndefault_ca=own\n[own]\ndatabase={self.folder}/index\ndefault_md=sha256\ndefault_crl_days=1\n"
                                            + (f"crl_extensions=more\n[more]\n{extension}\n" if extension else ""))
        ca = ["openssl", "ca", "-config", self.folder / "ca.cnf", "-cert", self.ca, "-keyfile", self.folder / "ca.key"]
        for certificate in certificates:
            run(*ca, "-revoke", certificate)
        run(*ca, "-gencrl", "-out", self.folder / "crl", *(["-crl_lastupdate", "200101000000Z", "-crl_nextupdate", "200102000000Z"] if outdated else []))
        return (self.folder / "crl").read_text()

    def make(self, name, alt, subject="/CN=node", days=2):
        cert, key, request = (self.folder / f"{name}.{end}" for end in ("pem", "key", "csr"))
        (self.folder / "alt").write_text(f"subjectAltName={alt}\n")
        run("openssl", "req", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-subj", subject,
            "-keyout", key, "-out", request)
        run("openssl", "x509", "-req", "-days", str(days), "-in", request, "-CA", self.ca, "-CAkey", self.folder / "ca.key",
            "-CAcreateserial", "-extfile", self.folder / "alt", "-out", cert)
        with open(cert, "a", encoding="ascii") as file:
            file.write(self.intermediates)
        return str(cert), str(key)

    def make_expired(self, name, alt):
        """Like make(), but the certificate ended long ago. Of OpenSSL 3.0, only the command `ca` takes dates."""
        self.make(f"{name}-valid", alt)
        (self.folder / "expired.index").write_text("")
        (self.folder / "expired.cnf").write_text(f"[ca]\ndefault_ca=own\n[own]\ndatabase={self.folder}/expired.index\nnew_certs_dir={self.folder}\n"
                                                 "rand_serial=yes\ndefault_md=sha256\npolicy=any\n[any]\ncommonName=supplied\n")
        run("openssl", "ca", "-batch", "-notext", "-config", self.folder / "expired.cnf", "-cert", self.ca, "-keyfile", self.folder / "ca.key",
            "-in", self.folder / f"{name}-valid.csr", "-extfile", self.folder / "alt", "-startdate", "200101000000Z", "-enddate", "200102000000Z",
            "-out", self.folder / f"{name}.pem")
        (self.folder / f"{name}-valid.key").replace(self.folder / f"{name}.key")

    def context(self, pair=None):
        """Returns the TLS context of a client that trusts this CA and presents `pair`."""
        context = ssl.create_default_context(cafile=self.ca)
        context.check_hostname = False
        if pair is not None:
            context.load_cert_chain(*pair)
        return context

    def args(self, pair):
        return ["--tls-cert-file", pair[0], "--tls-key-file", pair[1], "--tls-ca-cert-file", str(self.ca)]
