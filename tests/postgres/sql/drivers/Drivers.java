import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.PreparedStatement;
import java.sql.SQLException;
import java.util.List;
import java.util.UUID;
import org.postgresql.util.PGobject;

/** Makes requests through JDBC with each type of id and value. The argument is the database's URL. */
public class Drivers {
    static final String VALUE = "{\"n\": 1}";

    public static void main(String[] arguments) throws SQLException {
        try (Connection connection = DriverManager.getConnection(arguments[0])) {
            connection.setAutoCommit(false);

            int number = 400;
            for (Object value : List.of(VALUE, VALUE.getBytes(), typed("json", VALUE), typed("jsonb", VALUE))) {
                for (Object id : ids(number++)) {
                    call(connection, "select ledger.put(?, ?, ?)", id, "t/" + id, value);
                }
            }
            for (String type : List.of("json", "jsonb")) {
                for (Object id : ids(number++)) {
                    String terms = "{\"do\": [{\"put\": {\"key\": \"t/" + id + "\", \"value\": " + VALUE + "}}]}";
                    call(connection, "select ledger.transact(?, ?)", id, typed(type, terms));
                }
            }
            for (Object id : ids(number)) {
                call(connection, "select ledger.cas(?, ?, ?, ?)", id, "t/" + id, null, VALUE);
            }
            connection.commit();
        }
    }

    static List<Object> ids(int number) {
        return List.of("id-" + number, UUID.randomUUID(), number, number + (1L << 40));
    }

    static PGobject typed(String type, String text) throws SQLException {
        PGobject object = new PGobject();
        object.setType(type);
        object.setValue(text);
        return object;
    }

    static void call(Connection connection, String query, Object... parameters) throws SQLException {
        try (PreparedStatement statement = connection.prepareStatement(query)) {
            for (int index = 0; index < parameters.length; index++) {
                statement.setObject(index + 1, parameters[index]);
            }
            statement.execute();
        }
    }
}
