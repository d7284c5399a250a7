import java.net.URI;
import java.sql.*;

/** Connects while the home shard is down. The argument is the id of a pet on another shard. */
public class WithoutHome {
    public static void main(String[] args) throws Exception {
        try (Connection conn = connect();
            PreparedStatement select = conn.prepareStatement("select tone, tones from pets where id = ?")) {
            select.setLong(1, Long.parseLong(args[0]));
            ResultSet row = select.executeQuery();
            row.next();
            String got = conn.isValid(60) + " " + conn.getCatalog() + " " + conn.getTransactionIsolation() + " "
                + row.getObject(1) + " " + ((Object[]) row.getArray(2).getArray())[0];
            if (!got.equals("true app " + Connection.TRANSACTION_READ_COMMITTED + " low high")) {
                throw new AssertionError(got);
            }
        }
        System.out.println("ok");
    }

    static Connection connect() throws SQLException {
        URI url = URI.create(System.getenv("DATABASE_URL"));
        String[] login = url.getUserInfo().split(":");
        String address = url.getHost() + ":" + url.getPort();
        return DriverManager.getConnection("jdbc:postgresql://" + address + url.getPath(), login[0], login[1]);
    }
}
