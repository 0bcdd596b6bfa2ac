package io.github.assenttx;

import java.io.IOException;
import java.io.InputStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.GeneralSecurityException;
import java.security.KeyFactory;
import java.security.KeyStore;
import java.security.PrivateKey;
import java.security.cert.Certificate;
import java.security.cert.CertificateFactory;
import java.security.spec.PKCS8EncodedKeySpec;
import java.util.ArrayList;
import java.util.Base64;
import java.util.List;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import javax.net.ssl.KeyManagerFactory;
import javax.net.ssl.SSLContext;
import javax.net.ssl.TrustManagerFactory;
import javax.net.ssl.X509TrustManager;
import org.jspecify.annotations.Nullable;

/** Builds a TLS context from PEM files. */
final class Tls {
  private static final Pattern KEY = Pattern.compile("-----BEGIN PRIVATE KEY-----([^-]+)-----END");

  private Tls() {}

  /** Trusts the CAs in {@code ca} besides the system's, and presents {@code cert} on request. */
  static SSLContext context(@Nullable Path ca, @Nullable Path cert, @Nullable Path key) {
    if ((cert == null) != (key == null)) {
      throw new IllegalArgumentException("set both ASSENT_CERT and ASSENT_KEY, or neither");
    }
    try {
      TrustManagerFactory trust = TrustManagerFactory.getInstance(TrustManagerFactory.getDefaultAlgorithm());
      trust.init((KeyStore) null);
      if (ca != null) {
        List<Certificate> roots = new ArrayList<>(certificates(ca));
        roots.addAll(List.of(((X509TrustManager) trust.getTrustManagers()[0]).getAcceptedIssuers()));
        KeyStore store = emptyStore();
        for (Certificate root : roots) {
          store.setCertificateEntry("ca" + store.size(), root);
        }
        trust.init(store);
      }
      KeyStore identity = emptyStore();
      if (cert != null && key != null) {
        Certificate[] chain = certificates(cert).toArray(new Certificate[0]);
        identity.setKeyEntry("client", privateKey(key, chain[0].getPublicKey().getAlgorithm()), new char[0], chain);
      }
      KeyManagerFactory keys = KeyManagerFactory.getInstance(KeyManagerFactory.getDefaultAlgorithm());
      keys.init(identity, new char[0]);
      SSLContext context = SSLContext.getInstance("TLS");
      context.init(keys.getKeyManagers(), trust.getTrustManagers(), null);
      return context;
    } catch (IOException | GeneralSecurityException e) {
      throw new IllegalArgumentException("cannot load the TLS files: " + e, e);
    }
  }

  private static KeyStore emptyStore() throws IOException, GeneralSecurityException {
    KeyStore store = KeyStore.getInstance("PKCS12");
    store.load(null, null);
    return store;
  }

  private static List<Certificate> certificates(Path file) throws IOException, GeneralSecurityException {
    try (InputStream in = Files.newInputStream(file)) {
      List<Certificate> found = List.copyOf(CertificateFactory.getInstance("X.509").generateCertificates(in));
      if (found.isEmpty()) {
        throw new IllegalArgumentException(file + " contains no certificate");
      }
      return found;
    }
  }

  private static PrivateKey privateKey(Path file, String algorithm) throws GeneralSecurityException {
    Matcher pem = KEY.matcher(SecretFile.read(file));
    if (!pem.find()) {
      throw new IllegalArgumentException(file + " contains no PKCS #8 key: convert it with openssl pkcs8 -topk8 -nocrypt");
    }
    return KeyFactory.getInstance(algorithm).generatePrivate(new PKCS8EncodedKeySpec(Base64.getMimeDecoder().decode(pem.group(1))));
  }
}
