// The example's purchase, with a client that is generated from the desk's openapi.json.

import java.util.List;
import java.util.Locale;
import java.util.Map;
import org.openapitools.client.ApiClient;
import org.openapitools.client.ApiException;
import org.openapitools.client.api.DefaultApi;
import org.openapitools.client.model.Agreement;
import org.openapitools.client.model.AgreementState;
import org.openapitools.client.model.Change;
import org.openapitools.client.model.Decision;
import org.openapitools.client.model.Proposal;
import org.openapitools.client.model.Write;

public class Purchase {
    static DefaultApi desk(String company) {
        String name = company.toUpperCase(Locale.ROOT);
        String authorization = "Bearer " + System.getenv(name + "_TOKEN");
        ApiClient client = new ApiClient();
        client.updateBaseUri(System.getenv(name + "_URL"));
        client.setRequestInterceptor(request -> request.header("Authorization", authorization));
        return new DefaultApi(client);
    }

    static Change create(String space, String key, Map<String, Object> fields) {
        Change change = new Change().action(Change.ActionEnum.PUT).space(space).key(key);
        return change.version(0L).fields(fields);
    }

    static Write only(Change change) {
        return new Write().addChangesItem(change);
    }

    static Write setStatus(String space, String key, String status) {
        Change change = new Change().action(Change.ActionEnum.SET).space(space).key(key);
        return only(change.fields(Map.of("status", status)));
    }

    public static void main(String[] arguments) throws ApiException {
        String number = arguments[0];
        DefaultApi buyer = desk("buyer");
        DefaultApi maker = desk("maker");
        String cursor = maker.getChanges(null, null, null).getCursor();

        Map<String, Object> terms = Map.of("buyer", "buyer", "seller", "maker", "item", "gears");
        Change order = create("orders", number, terms);
        List<String> partners = buyer.tryWrite(only(order)).getProblem().getPartners();
        Change price = create("prices", number, Map.of("cents_each", "300"));
        Proposal proposal = new Proposal().changes(List.of(price, order)).parties(partners);
        String id = buyer.propose("order-" + number, proposal).getId();

        Agreement shown = maker.getAgreement(id);
        assert shown.getTerms().get(0).getFields().get("cents_each").equals("300");
        Decision decision = new Decision().digest(shown.getDigest());
        assert maker.accept(id, decision).getState() == AgreementState.EXECUTED;

        Change shipment = create("shipments", number, Map.of("order", number, "status", "shipped"));
        desk("carrier").write("ship-" + number, only(shipment));
        buyer.write("receive-" + number, setStatus("shipments", number, "received"));
        Map<String, Object> invoice = Map.of("order", number, "status", "due", "cents", 120_000);
        maker.write("bill-" + number, only(create("invoices", number, invoice)));

        try {
            maker.write("cheat-" + number, setStatus("invoices", number, "paid"));
            throw new AssertionError("the maker has marked its own invoice paid");
        } catch (ApiException error) {
            assert error.getResponseBody().contains("only the bank marks an invoice paid");
        }
        desk("bank").write("pay-" + number, setStatus("invoices", number, "paid"));

        Object status = null;
        while (!"paid".equals(status)) {
            var batch = maker.getChanges(cursor, "invoices", 30L);
            for (var change : batch.getChanges()) {
                status = change.getRecord().getFields().get("status");
            }
            cursor = batch.getCursor();
        }
        List<String> filter = List.of("order:eq:" + number);
        var invoices = maker.listRecords(
            "invoices", filter, null, null, null, null, null, null, null, null, null, null);
        assert invoices.getTotals().get("cents").equals("120000");
    }
}
