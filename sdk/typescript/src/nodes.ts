import { Deadline, ignore } from "./deadline.js";
import { type ConnectionOptions, loadSettings, type Settings } from "./settings.js";
import { readRejection } from "./status.js";
import { type Failure, type HttpRequest, type HttpResponse, Transport } from "./transport.js";

/** How long a node may hold a request. A longer wait is a series of requests, so silence means a dead node. */
const HOLD = "2s";
export const PATIENCE_MS = 3000;
/** How long the first request waits for the other endpoints once one has named its cluster. */
const STRAGGLER_MS = 250;
/** How long a probe may take, and the least time between two rounds of probes. */
const PROBE_MS = 1000;

/** What the requests of one transaction share. */
export interface Scope {
  deadline: Deadline;
  trace?: Record<string, string>;
  /** Set by the first request, so that a transaction never moves to another cluster. */
  cluster?: string;
  /** The transaction's timeout on which a default deadline rests. A longer one in a response extends the deadline. */
  assumedTimeoutMs?: number;
}

/** The endpoints belong to the wrong clusters, so a retry is pointless. */
export interface WrongCluster {
  wrongCluster: string;
}

interface Node {
  url: URL;
  cluster?: string;
}

/** Chooses the endpoint for each attempt, and keeps tokens and transactions away from other clusters. */
export class Nodes {
  readonly #settings: Settings;
  readonly #transport: Transport;
  #nodes: Node[];
  #current = 0;
  #nextProbeAt = 0;
  #closed = false;
  #cluster: string | undefined;
  #survey: Promise<Failure | WrongCluster | undefined> | undefined;

  constructor(options: ConnectionOptions) {
    this.#settings = loadSettings(options);
    this.#transport = new Transport(this.#settings.tls);
    this.#nodes = this.#settings.endpoints().map((url) => ({ url }));
  }

  get count(): number {
    return this.#nodes.length;
  }

  /** Makes one attempt. `silences` counts the earlier attempts that timed out, each of which extends the wait. */
  async send(
    request: HttpRequest,
    scope: Scope,
    silences: number,
    deadline = scope.deadline,
  ): Promise<HttpResponse | Failure | WrongCluster> {
    const patienceMs = PATIENCE_MS * (1 + silences);
    if (!scope.cluster && !this.#cluster) {
      this.#survey ??= this.#findCluster(patienceMs).finally(() => (this.#survey = undefined));
      const problem = await deadline.race(this.#survey);
      if (!this.#cluster) return problem ?? { failure: "no endpoint responded", sent: false };
    }
    const cluster = (scope.cluster ??= this.#cluster!);
    const node = this.#nodes[this.#current]!;
    const unreachable = node.cluster === cluster ? undefined : await this.#identify(node, patienceMs, deadline);
    if (node.cluster !== cluster) return this.#skip(node, cluster, unreachable);

    const headers: Record<string, string> = { ...scope.trace, "assent-cluster": cluster, "assent-timeout": HOLD };
    const token = this.#settings.token();
    if (token) headers.authorization = `Bearer ${token}`;
    if (request.body !== undefined) headers["content-type"] = "application/json";
    const shortDeadline = deadline.remainingMs < patienceMs;
    const response = await this.#transport.send(node.url, { ...request, headers }, patienceMs, deadline);
    if ("failure" in response) {
      if (response.silent && (shortDeadline || deadline.passed)) this.#suspect(node).catch(ignore);
      else this.#leave(node);
      return response;
    }
    const responder = clusterOf(response);
    if (responder && responder !== cluster) {
      node.cluster = responder;
      this.#leave(node);
      return { failure: `${node.url.origin} now belongs to cluster ${responder}`, sent: response.status !== 421 };
    }
    if (response.status === 504 && readRejection(response)) this.#suspect(node).catch(ignore);
    else if (response.status >= 502 && response.status <= 504) this.#leave(node);
    if (response.status < 300 && !responder) {
      this.#leave(node);
      return { failure: `${node.url.origin}: the response is not from a coordinator`, sent: true };
    }
    return response;
  }

  async #findCluster(patienceMs: number): Promise<Failure | WrongCluster | undefined> {
    this.#reload();
    const deadline = new Deadline(patienceMs);
    const attempts = this.#nodes.map((node) => this.#identify(node, patienceMs, deadline));
    await Promise.any(
      attempts.map(async (attempt) => ((await attempt) ? Promise.reject(new Error("unreachable")) : undefined)),
    ).catch(ignore);
    const failures = await new Deadline(STRAGGLER_MS).race(Promise.all(attempts));
    const known = this.#nodes.filter((node) => node.cluster);
    const chosen = known[Math.floor(Math.random() * known.length)];
    if (!chosen) return failures?.[0];
    if (known.some((node) => node.cluster !== chosen.cluster))
      return { wrongCluster: `the endpoints belong to different clusters: ${describe(known)}` };
    this.#cluster = chosen.cluster;
    this.#current = this.#nodes.indexOf(chosen);
    return undefined;
  }

  /** Requests a node's cluster, without the token. Even a 401 names it. */
  async #identify(node: Node, patienceMs: number, deadline: Deadline): Promise<Failure | undefined> {
    const response = await this.#transport.send(node.url, { method: "GET", path: "/v1/cluster" }, patienceMs, deadline);
    if ("failure" in response) return { ...response, sent: false };
    const cluster = clusterOf(response);
    if (!cluster)
      return { failure: `${node.url.origin}: status ${response.status}, without an Assent-Cluster header`, sent: false };
    node.cluster = cluster;
    return undefined;
  }

  /** Moves on from a node that is not known to belong to `cluster`. */
  #skip(node: Node, cluster: string, unreachable: Failure | undefined): Failure | WrongCluster {
    this.#leave(node);
    if (unreachable) return unreachable;
    if (this.#nodes.some((other) => !other.cluster || other.cluster === cluster)) {
      return { failure: `${node.url.origin} belongs to cluster ${node.cluster}`, sent: false };
    }
    this.#cluster = undefined; // new transactions follow the endpoints
    return { wrongCluster: `no endpoint belongs to cluster ${cluster}: ${describe(this.#nodes)}` };
  }

  /**
   * Leaves a node at which a request ran out of time, but only for one that passes a probe. The request may have been
   * waiting for a lock, and the next node may be the frozen one.
   */
  async #suspect(node: Node): Promise<void> {
    const inUse = (): boolean => !this.#closed && this.#nodes[this.#current] === node;
    if (!inUse() || performance.now() < this.#nextProbeAt) return;
    this.#nextProbeAt = performance.now() + PROBE_MS;
    this.#reload();
    const others = [...this.#nodes.slice(this.#current + 1), ...this.#nodes.slice(0, this.#current)];
    for (const other of others) {
      const response = await this.#transport.send(
        other.url,
        { method: "GET", path: "/readyz" },
        PROBE_MS,
        new Deadline(PROBE_MS),
      );
      if (!inUse()) return;
      if ("status" in response && response.status < 500 && this.#nodes.includes(other)) {
        this.#current = this.#nodes.indexOf(other);
        return;
      }
    }
  }

  #leave(node: Node): void {
    if (this.#nodes[this.#current] !== node) return; // a concurrent request has already moved on
    this.#current++;
    this.#reload();
  }

  #reload(): void {
    this.#nodes = this.#settings.endpoints().map((url) => this.#nodes.find((node) => node.url.href === url.href) ?? { url });
    this.#current %= this.#nodes.length;
  }

  close(): void {
    this.#closed = true;
    this.#transport.close();
  }
}

const clusterOf = (response: HttpResponse): string | undefined => response.headers["assent-cluster"]?.toString();

const describe = (nodes: Node[]): string => nodes.map((node) => `${node.url.origin} is in ${node.cluster}`).join(", ");
