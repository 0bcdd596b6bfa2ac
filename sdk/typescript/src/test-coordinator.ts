import { type ChildProcess, spawn } from "node:child_process";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { Deadline, ignore } from "./deadline.js";
import { checkOptions, type OptionNames } from "./options.js";
import { env } from "./settings.js";

const START_MS = 60_000;
const MAX_LOG_CHARACTERS = 64 << 10;

export interface CoordinatorOptions {
  /** Default: `ASSENT_BIN`, else `assent` on the PATH. */
  binary?: string;
  /** Further flags for `assent serve`. */
  args?: readonly string[];
}

const COORDINATOR_OPTIONS: OptionNames<CoordinatorOptions> = { binary: true, args: true };

export interface TestCoordinator extends AsyncDisposable {
  readonly url: string;
  /** Starts `assent agent postgres`, or `mysql` for a `mysql://` URL, and waits until it is registered. It runs any SQL that a test sends. */
  startAgent(service: string, dsn: string): Promise<void>;
  /** Stops the coordinator and its agents, and deletes its data. */
  stop(): Promise<void>;
}

/** Starts `assent serve` on a free port, with a temporary directory. A database stays bound to its first coordinator, so use a new one. */
export async function startCoordinator(options: CoordinatorOptions = {}): Promise<TestCoordinator> {
  checkOptions("startCoordinator", options, COORDINATOR_OPTIONS);
  const { binary = env("ASSENT_BIN") ?? "assent", args = [] } = options;
  const data = mkdtempSync(join(tmpdir(), "assent-"));
  const inherited = Object.fromEntries(Object.entries(process.env).filter(([name]) => !name.startsWith("ASSENT_")));
  const children: { child: ChildProcess; closed: Promise<unknown> }[] = [];
  const kill = (): void => children.forEach(({ child }) => child.kill("SIGKILL"));
  const removeData = (): void => rmSync(data, { recursive: true, force: true, maxRetries: 3 });
  const onExit = (): void => {
    kill();
    removeData();
  };
  process.on("exit", onExit);

  async function stop(): Promise<void> {
    kill();
    await Promise.all(children.map(({ closed }) => closed));
    process.off("exit", onExit);
    removeData();
  }

  /** Starts a command, and polls `ready` with the end of its log until that returns a value. */
  async function start(
    command: string[],
    variables: Record<string, string>,
    ready: (log: string) => Promise<string | undefined>,
  ): Promise<string> {
    const child = spawn(binary, [...command, "--log-format=json"], {
      env: { ...inherited, ...variables },
      stdio: ["ignore", "ignore", "pipe"],
    });
    let log = "";
    let ended = false;
    child.stderr.on("data", (chunk: Buffer) => (log = (log + chunk.toString()).slice(-MAX_LOG_CHARACTERS)));
    child.on("error", (error) => (log += `${error.message}: put assent on the PATH, or set ASSENT_BIN`));
    children.push({ child, closed: new Promise((resolve) => child.on("close", () => resolve((ended = true)))) });
    for (const deadline = new Deadline(START_MS); ; await sleep(25)) {
      if (ended || deadline.passed) throw new Error(`assent ${command[0]} did not start:\n${log}`);
      const value = await ready(log);
      if (value) return value;
    }
  }

  try {
    const url = await start(["serve", `--data=${data}`, "--http=127.0.0.1:0", "--grpc=", ...args], {}, async (log) => {
      const address = /"msg":"serving".*?"http":"([^"]+)"/.exec(log)?.[1];
      return address && (await get(`http://${address}/readyz`)) && `http://${address}`;
    });
    async function startAgent(service: string, dsn: string): Promise<void> {
      const kind = dsn.startsWith("mysql://") ? "mysql" : "postgres";
      const flags = [`--service=${service}`, `--coordinator=${url}`, "--allow-sql", "--isolation=read committed"];
      await start(["agent", kind, ...flags], { ASSENT_AGENT_DSN: dsn }, () => get(`${url}/v1/services/${service}`));
    }
    return { url, startAgent, stop, [Symbol.asyncDispose]: stop };
  } catch (error) {
    await stop();
    throw error;
  }
}

/** Returns the body of a successful response, and otherwise undefined. */
async function get(url: string): Promise<string | undefined> {
  const response = await fetch(url, { signal: AbortSignal.timeout(5000) }).catch(ignore);
  const body = await response?.text().catch(ignore);
  return response?.ok ? body : undefined;
}
