import http from "node:http";
import https from "node:https";
import { createSecureContext, rootCertificates } from "node:tls";
import type { Deadline } from "./deadline.js";
import { messageOf } from "./errors.js";
import { type Settings, warnOfFailedReload } from "./settings.js";

const MAX_RESPONSE_BYTES = 32 << 20;

export interface HttpRequest {
  method: string;
  path: string;
  headers?: Record<string, string>;
  body?: string;
}

export interface HttpResponse {
  status: number;
  headers: http.IncomingHttpHeaders;
  body: string;
}

/** An attempt that got no response. If `sent` is false, it certainly had no effect. */
export interface Failure {
  failure: string;
  sent: boolean;
  silent?: boolean;
}

/** Sends single HTTP requests over kept-alive connections, without redirects or retries. */
export class Transport {
  readonly #tls: Settings["tls"];
  readonly #plain = new http.Agent({ keepAlive: true });
  #secure: { agent: https.Agent; files: ReturnType<Settings["tls"]> } | undefined;

  constructor(tls: Settings["tls"]) {
    this.#tls = tls;
    if (Object.values(tls()).some(Boolean)) this.#secureAgent(); // reports invalid files at once
  }

  send(
    base: URL,
    { method, path, headers, body }: HttpRequest,
    timeoutMs: number,
    deadline: Deadline,
  ): Promise<HttpResponse | Failure> {
    return new Promise((resolve) => {
      const secure = base.protocol === "https:";
      const request = (secure ? https : http).request({
        agent: secure ? this.#secureAgent() : this.#plain,
        hostname: base.hostname.replace(/^\[|\]$/g, ""),
        port: base.port,
        path: base.pathname.replace(/\/+$/, "") + path,
        method,
        headers,
      });
      let sent = false;
      const fail = (error: unknown, silent = false): void => {
        cancel();
        resolve({ failure: `${base.origin}: ${messageOf(error)}`, sent, silent });
        request.destroy();
      };
      const cancel = deadline.watch(timeoutMs, () => fail("no response", true));
      request.on("error", fail);
      request.on("socket", (socket) => {
        if (request.reusedSocket || !socket.connecting) sent = true;
        else socket.prependOnceListener(secure ? "secureConnect" : "connect", () => (sent = true));
      });
      request.on("response", (response) => {
        sent = true;
        const chunks: Buffer[] = [];
        let size = 0;
        response.on("error", fail);
        response.on("data", (chunk: Buffer) => {
          if ((size += chunk.length) > MAX_RESPONSE_BYTES) fail("the response is too large");
          else chunks.push(chunk);
        });
        response.on("end", () => {
          cancel();
          resolve({ status: response.statusCode ?? 0, headers: response.headers, body: Buffer.concat(chunks).toString() });
        });
      });
      request.end(body);
    });
  }

  #secureAgent(): https.Agent {
    const files = this.#tls();
    const { ca, cert, key } = files;
    const previous = this.#secure;
    if (previous && previous.files.ca === ca && previous.files.cert === cert && previous.files.key === key) return previous.agent;
    try {
      const secureContext = createSecureContext({ ca: ca && [...rootCertificates, ca], cert, key });
      this.#secure = { agent: new https.Agent({ keepAlive: true, secureContext }), files };
    } catch (error) {
      if (!previous) throw error;
      warnOfFailedReload("the TLS files", error);
      this.#secure = { agent: previous.agent, files }; // a renewal has replaced the certificate, but not yet its key
    }
    return this.#secure.agent;
  }

  close(): void {
    this.#plain.destroy();
    this.#secure?.agent.destroy();
  }
}
