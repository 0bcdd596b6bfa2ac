import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import org.openapitools.client.ApiClient;
import org.openapitools.client.ApiException;
import org.openapitools.client.api.RegistryServiceApi;
import org.openapitools.client.api.TransactionServiceApi;
import org.openapitools.client.model.*;

/** Uses the generated Java client. generated_client_test.go describes the arguments and the output. */
public final class Main {
  private static final List<String> ACTIONS = List.of("charge", "ship");

  private final RegistryServiceApi registry;
  private final TransactionServiceApi transactions;

  private Main(ApiClient client) {
    registry = new RegistryServiceApi(client);
    transactions = new TransactionServiceApi(client);
  }

  public static void main(String[] args) {
    var client = new ApiClient().setBasePath(args[0]).setReadTimeout(0); // the test limits the time
    if (!args[1].isEmpty()) {
      client.setBearerToken(args[1]);
    }
    try {
      System.out.println(new Main(client).run(args[2], args[3]));
    } catch (ApiException e) {
      System.err.println(e);
      System.out.println("rejected " + e.getCode());
    }
  }

  private String run(String command, String argument) throws ApiException {
    return switch (command) {
      case "register" -> register(argument);
      case "limit" -> limit(Double.parseDouble(argument));
      case "submit" -> states(submit(argument, false));
      case "parallel" -> states(submit(argument, true));
      case "interactive" -> states(interactive(argument));
      default -> throw new IllegalArgumentException(command);
    };
  }

  private String register(String url) throws ApiException {
    var request = new RegistryServicePutServiceRequest();
    for (String name : ACTIONS) {
      request.putActionsItem(name, new AssentV1Action()._do(url + "/" + name).undo(url + "/undo"));
    }
    return actions(registry.registryServicePutService("shop", request));
  }

  private String limit(double rate) throws ApiException {
    var request = new RegistryServicePutServiceRequest().limits(new AssentV1ServiceLimits().callsPerSecond(rate));
    return actions(registry.registryServicePutService("shop", request));
  }

  private AssentV1Transaction submit(String order, boolean parallel) throws ApiException {
    var request = new TransactionServiceSubmitTransactionRequest().timeout("1m").wait(AssentV1WaitMode.COMPLETED);
    for (String name : ACTIONS) {
      request.addOperationsItem(new AssentV1Operation().service("shop").action(name).payload(Map.of("order", order)));
    }
    if (parallel) {
      request.getOperations().get(1).setAfter(new ArrayList<>());
    }
    return transactions.transactionServiceSubmitTransaction(request);
  }

  private AssentV1Transaction interactive(String order) throws ApiException {
    var begin = new TransactionServiceBeginTransactionRequest().idleTimeout("1m");
    String id = transactions.transactionServiceBeginTransaction(begin).getId();
    var step = new TransactionServiceEnlistOperationsRequest().step(1L);
    for (String name : ACTIONS) {
      step.addOperationsItem(new AssentV1StepOperation().service("shop").action(name).payload(Map.of("order", order)));
    }
    transactions.transactionServiceEnlistOperations(id, step);
    var commit = new TransactionServiceCommitTransactionRequest().wait(AssentV1WaitMode.COMPLETED);
    return transactions.transactionServiceCommitTransaction(id, commit);
  }

  private static String actions(AssentV1Service service) {
    return String.join(" ", service.getActions().keySet().stream().sorted().toList());
  }

  private static String states(AssentV1Transaction transaction) {
    var states = new ArrayList<>(List.of(transaction.getState().getValue()));
    transaction.getBranches().forEach(branch -> states.add(branch.getState().getValue()));
    return String.join(" ", states);
  }
}
