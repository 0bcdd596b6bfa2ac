import { readFileSync, statSync } from "node:fs";
import { isIPv4 } from "node:net";
import { messageOf, UsageError } from "./errors.js";

/** Where the coordinator is, and how to authenticate. Files are reloaded when they change. */
export interface ConnectionOptions {
  /**
   * The URLs of all nodes, or of a load balancer. Default: `ASSENT_ENDPOINTS` and the file
   * `ASSENT_ENDPOINTS_FILE`, else `ASSENT_URL`, else `http://127.0.0.1:7070`.
   */
  endpoints?: string | readonly string[];
  /** An API token or a JWT. Default: `ASSENT_TOKEN`. */
  token?: string;
  /** Default: `ASSENT_TOKEN_FILE`. */
  tokenFile?: string;
  /** A client certificate in PEM. Default: `ASSENT_CERT`. */
  certFile?: string;
  /** The certificate's private key. Default: `ASSENT_KEY`. */
  keyFile?: string;
  /** CAs to trust in addition to Node's. Default: `ASSENT_ENDPOINTS_CA`. */
  caFile?: string;
}

export interface Settings {
  endpoints(): URL[];
  token(): string | undefined;
  tls(): { ca?: string; cert?: string; key?: string };
}

export function loadSettings(options: ConnectionOptions): Settings {
  const { token, tokenFile, certFile } =
    options.token || options.tokenFile || options.certFile
      ? options
      : { token: env("ASSENT_TOKEN"), tokenFile: env("ASSENT_TOKEN_FILE"), certFile: env("ASSENT_CERT") };
  const keyFile = options.keyFile ?? (certFile && env("ASSENT_KEY"));
  const caFile = options.caFile ?? env("ASSENT_ENDPOINTS_CA");
  if (token && tokenFile)
    throw new UsageError("both a token (ASSENT_TOKEN) and a token file (ASSENT_TOKEN_FILE) are set: specify only one");
  if (!certFile !== !keyFile) throw new UsageError("a certificate (ASSENT_CERT) and its key (ASSENT_KEY) must be set together");

  const given = options.endpoints?.toString();
  const file = given ? undefined : env("ASSENT_ENDPOINTS_FILE");
  const listed = given || env("ASSENT_ENDPOINTS") || (file ? "" : (env("ASSENT_URL") ?? "http://127.0.0.1:7070"));
  return {
    endpoints: reloading("the endpoints", () => {
      const urls = [listed, ...(file ? lines(readFileSync(file, "utf8")) : [])]
        .join(",")
        .split(/[\s,]+/)
        .filter(Boolean)
        .map(parseUrl);
      if (urls.length === 0) throw new UsageError("the list of endpoints is empty");
      const exposed = (token || tokenFile) && urls.find((url) => url.protocol === "http:" && !isLoopback(url.hostname));
      if (exposed)
        throw new UsageError(
          `will not send a token to ${exposed.origin} over an unencrypted connection: use https://, or omit the token`,
        );
      return urls;
    }),
    token: reloading("the token", () => {
      const text = (tokenFile ? readSecret(tokenFile) : token || undefined)?.trim().replace(/^Bearer +/i, "");
      if (text !== undefined && !/^[!-~]+$/.test(text))
        throw new UsageError("the token must be one word of printable ASCII characters");
      return text;
    }),
    tls: reloading("the TLS files", () => ({
      ca: caFile && readFileSync(caFile, "utf8"),
      cert: certFile && readFileSync(certFile, "utf8"),
      key: keyFile && readSecret(keyFile),
    })),
  };
}

/** Returns an environment variable. A blank value counts as unset. */
export const env = (name: string): string | undefined => process.env[name]?.trim() || undefined;

/** Returns the lines of a file, without comments and blank lines. */
export const lines = (text: string): string[] =>
  text
    .split("\n")
    .map((line) => line.replace(/#.*/, "").trim())
    .filter(Boolean);

export function parseUrl(text: string): URL {
  const url = URL.canParse(text) ? new URL(text) : undefined;
  if (!url || !/^https?:$/.test(url.protocol) || url.username || url.password || url.search || url.hash) {
    throw new UsageError(`${JSON.stringify(String(text).replace(/[^/]*@/, "***@"))} is not a URL such as http://127.0.0.1:7070`);
  }
  return url;
}

export function isLoopback(host: string): boolean {
  const address = host.replace(/^::ffff:/, "");
  return ["localhost", "::1", "[::1]"].includes(address) || (isIPv4(address) && address.startsWith("127."));
}

export function readSecret(path: string): string {
  if (process.platform !== "win32" && statSync(path).mode & 0o004)
    throw new UsageError(`${path} is world-readable: run chmod o-r on it`);
  return readFileSync(path, "utf8");
}

export function warnOfFailedReload(what: string, error: unknown): void {
  console.warn(`assent: cannot reload ${what}, so the previous content stays in use: ${messageOf(error)}`);
}

/** Calls `load` now, and later at most once a second. If a reload fails, the previous value stays. */
export function reloading<T>(what: string, load: () => T): () => T {
  let value = load();
  let loggedError: string | undefined;
  let loadedAt = performance.now();
  return () => {
    if (performance.now() - loadedAt >= 1000) {
      loadedAt = performance.now();
      try {
        value = load();
        loggedError = undefined;
      } catch (error) {
        if (messageOf(error) !== loggedError) warnOfFailedReload(what, error);
        loggedError = messageOf(error);
      }
    }
    return value;
  };
}
