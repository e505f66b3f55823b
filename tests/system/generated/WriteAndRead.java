// Uses the client that OpenAPI Generator creates. The argument is the URL of a test ledger's member.

import java.util.Map;
import org.openapitools.client.ApiClient;
import org.openapitools.client.ApiException;
import org.openapitools.client.api.DefaultApi;
import org.openapitools.client.model.*;

class WriteAndRead {
    public static void main(String[] arguments) throws Exception {
        var client = new ApiClient();
        client.updateBaseUri(arguments[0]);
        var api = new DefaultApi(client);

        // Sequence numbers are random, so write until one does not fit into a long.
        var put = new KvOperation().put(new KvOperationPut().key("from/java").value("hello"));
        Submitted written;
        do {
            var operation = new Operation().operation(new OperationOperation(put));
            // Java takes the first alternative in alphabetical order, so the schemas' names matter.
            written = api.submit(operation, null, null).getSubmitted();
            assert written.getResult().getCode() == 0 : written;
            assert written.getSequence().toString().equals(written.getSequenceText()) : written;
        } while (written.getSequence().toBigInteger().bitLength() < 64);

        var read = api.value("from/java", true, null, null, null, null, null, null);
        assert read.getValue().equals("hello") : read;
        var found = api.transaction(written.getClient(), written.getSequence(), true, null, null);
        assert found.getHeight().equals(written.getHeight()) : found;
        var stored = api.block(written.getHeight(), null, null, null).getTransactions().get(0);
        assert ((Map<?, ?>) stored.getOperation()).containsKey("put") : stored;
        var listed = api.callList(
            "from/j", null, null, null, null, null, null, null, null, null, null, null);
        assert listed.getEntries().size() == 1;
        assert api.status().getStatus().getName().equals("alice");
        assert api.health().getName().equals("alice");

        var space = new RecordsOperationCreateSpace().prefix("java/").addWritersItem("alice");
        var create = new OperationOperation(new RecordsOperation().createSpace(space));
        try {
            api.submit(new Operation().operation(create), null, null);
            throw new AssertionError("a key without a name has created a space");
        } catch (ApiException error) {
            assert error.getCode() == 422 : error;
            var body = error.getResponseBody();
            var denied = client.getObjectMapper().readValue(body, Submitted.class);
            assert denied.getResult().getCodeName().equals("denied") : denied;
        }
    }
}
