// One purchase, in which each company uses only its own PostgreSQL database through JDBC.
//
// Set up the rulebook, the four databases and `apply` as in docs/use/sql.md, and then run:
//
//     java -cp /usr/share/java/postgresql.jar Purchase.java 'jdbc:postgresql://localhost/%s?user=postgres'

import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.PreparedStatement;
import java.sql.ResultSet;
import java.sql.SQLException;
import org.postgresql.PGConnection;

public class Purchase {
    static final String NOT_CURRENT = "55000";
    static final String PRICE = "{\"cents_each\": 300}";
    static final String ORDER = "{\"buyer\": \"buyer\", \"seller\": \"maker\", \"item\": \"gears\"}";
    static final String PAY = """
        select ledger.set('pay-17', key, '{"status": "paid"}')
        from ledger.invoices where key = 'invoices/1'""";

    public static void main(String[] arguments) throws SQLException {
        Company buyer = new Company(arguments[0], "buyer");
        Company maker = new Company(arguments[0], "maker");
        Company carrier = new Company(arguments[0], "carrier");
        Company bank = new Company(arguments[0], "bank");

        maker.propose("price-1", buyer, "_private/maker/prices/gears", PRICE);
        buyer.accept("price-1", maker, "_private/maker/prices/gears", PRICE);
        int centsEach = Integer.parseInt(maker.await("select cents_each from ledger.prices"));

        // The buyer's own row and its request to the ledger commit together.
        buyer.query("create table purchase (id int primary key, item text)");
        buyer.connection.setAutoCommit(false);
        buyer.query("insert into purchase values (?, ?)", 17, "gears");
        buyer.propose("order-17", maker, "orders/17", ORDER);
        buyer.connection.commit();
        buyer.connection.setAutoCommit(true);
        maker.accept("order-17", buyer, "orders/17", ORDER);

        carrier.await("select key from ledger.orders where key = 'orders/17'");
        carrier.put("ship-17", "shipments/1", "{\"order\": \"17\", \"status\": \"shipped\"}");
        buyer.await("""
            select ledger.set('receive-17', key, '{"status": "received"}')
            from ledger.shipments where key = 'shipments/1'""");
        maker.await("select key from ledger.shipments where status = 'received'");
        String invoice = "{\"order\": \"17\", \"status\": \"due\", \"cents\": %d}";
        maker.put("bill-17", "invoices/1", invoice.formatted(400 * centsEach));

        // The rules do not let the maker mark its own invoice as paid.
        maker.await(PAY);
        System.out.println("maker: " + maker.outcome("pay-17"));
        bank.await(PAY);
        System.out.println("bank: " + bank.outcome("pay-17"));
        System.out.println("buyer: " + buyer.await("""
            select format('%s cents were paid, signed by %s', cents, signers[1])
            from ledger.invoices where status = 'paid'"""));
    }

    static class Company {
        final String name;
        final Connection connection;

        Company(String url, String name) throws SQLException {
            this.name = name;
            connection = DriverManager.getConnection(url.replace("%s", name));
            query("listen ledger");
        }

        void put(String id, String key, String json) throws SQLException {
            query("select ledger.put(?, ?, ?::jsonb)", id, key, json);
        }

        void propose(String id, Company party, String key, String json) throws SQLException {
            String[] parties = {party.name};
            query("select ledger.propose(?, ?, ?, ?::jsonb)", id, parties, key, json);
        }

        /** Accepts only the expected terms, because any member can send a proposal. */
        void accept(String id, Company proposer, String key, String json) throws SQLException {
            await("""
                select ledger.accept(?, id) from ledger.agreements
                where proposer = ? and key = ? and value = ?::jsonb""", id, proposer.name, key, json);
        }

        String outcome(String id) throws SQLException {
            return await("""
                select case state when 'rejected' then 'rejected: ' || message else state end
                from ledger.outbox where id = ? and state <> 'pending'""", id);
        }

        /** Repeats a query whenever `apply` has changed something, until it returns a row. */
        String await(String sql, Object... parameters) throws SQLException {
            for (int attempt = 0; attempt < 600; attempt++) {
                try {
                    String value = query(sql, parameters);
                    if (value != null) {
                        return value;
                    }
                } catch (SQLException error) {
                    if (!NOT_CURRENT.equals(error.getSQLState())) {
                        throw error;
                    }
                }

                // A table can become current without a notification.
                connection.unwrap(PGConnection.class).getNotifications(200);
            }
            throw new SQLException(name + " has waited in vain for: " + sql);
        }

        /** Runs a statement, and returns its first value as text, or null if it has no row. */
        String query(String sql, Object... parameters) throws SQLException {
            try (PreparedStatement statement = connection.prepareStatement(sql)) {
                for (int i = 0; i < parameters.length; i++) {
                    statement.setObject(i + 1, parameters[i]);
                }
                ResultSet rows = statement.execute() ? statement.getResultSet() : null;
                return rows != null && rows.next() ? String.valueOf(rows.getString(1)) : null;
            }
        }
    }
}
