// Uses the generated TypeScript client. generated_client_test.go describes the arguments and the output.
import * as api from "./client";

declare const process: { argv: string[] };

const actions = ["charge", "ship"];

const [nodeUrl, token, command, argument] = process.argv.slice(2);
const configuration = new api.Configuration({ basePath: nodeUrl, accessToken: token || undefined });
const registry = new api.RegistryServiceApi(configuration);
const transactions = new api.TransactionServiceApi(configuration);

function register(url: string) {
  return putService({
    actions: Object.fromEntries(actions.map((name) => [name, { _do: `${url}/${name}`, undo: `${url}/undo` }])),
  });
}

async function putService(request: api.RegistryServicePutServiceRequest) {
  const service = await registry.registryServicePutService({ name: "shop", registryServicePutServiceRequest: request });
  return Object.keys(service.actions!).sort();
}

function operationsOf(order: string): api.AssentV1Operation[] {
  return actions.map((action) => ({ service: "shop", action, payload: { order } }));
}

async function submit(order: string, parallel = false) {
  const operations = operationsOf(order);
  if (parallel) {
    operations[1].after = [];
  }
  return states(
    await transactions.transactionServiceSubmitTransaction({
      transactionServiceSubmitTransactionRequest: { operations, timeout: "1m", wait: "completed" },
    }),
  );
}

async function interactive(order: string) {
  const begun = await transactions.transactionServiceBeginTransaction({
    transactionServiceBeginTransactionRequest: { idleTimeout: "1m" },
  });
  await transactions.transactionServiceEnlistOperations({
    id: begun.id!,
    transactionServiceEnlistOperationsRequest: { step: 1, operations: operationsOf(order) },
  });
  return states(
    await transactions.transactionServiceCommitTransaction({
      id: begun.id!,
      transactionServiceCommitTransactionRequest: { wait: "completed" },
    }),
  );
}

function states(transaction: api.AssentV1Transaction) {
  return [transaction.state!, ...transaction.branches!.map((branch) => branch.state!)];
}

const commands: Record<string, (argument: string) => Promise<string[]>> = {
  register,
  limit: (rate) => putService({ limits: { callsPerSecond: Number(rate) } }),
  submit,
  parallel: (order) => submit(order, true),
  interactive,
};

commands[command](argument).then(
  (words) => console.log(words.join(" ")),
  async (error) => {
    if (!(error instanceof api.ResponseError)) {
      throw error;
    }
    console.error(await error.response.text());
    console.log("rejected", String(error.response.status));
  },
);
