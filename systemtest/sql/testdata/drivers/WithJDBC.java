import java.io.StringReader;
import java.net.URI;
import java.sql.*;
import java.util.Objects;
import org.postgresql.PGConnection;

/** Uses pgJDBC as an application does. DATABASE_URL names the server. The last line printed is "ok". */
public class WithJDBC {
    public static void main(String[] args) throws Exception {
        try (Connection conn = connect(); Connection other = connect()) {
            expect(true, conn.isValid(60));
            conn.createStatement().execute("create table jdbc_items (id serial primary key, name text unique)");
            insertInBatches(conn);
            readInPortions(conn);
            undoToASavepoint(conn);
            expect("201", value(other, "select count(*) from jdbc_items"));

            conn.setAutoCommit(true);
            conn.setTransactionIsolation(Connection.TRANSACTION_SERIALIZABLE);
            expect("serializable", value(conn, "show transaction_isolation"));
            expect("read committed", value(other, "show transaction_isolation"));

            expect(1L, other.unwrap(PGConnection.class).getCopyAPI()
                .copyIn("copy jdbc_items (name) from stdin", new StringReader("copied\n")));
            try (ResultSet keys = other.getMetaData().getPrimaryKeys(null, "public", "jdbc_items")) {
                expect("id", keys.next() ? keys.getString("COLUMN_NAME") : null);
            }
            try (Statement sleep = other.createStatement()) {
                sleep.setQueryTimeout(2);
                expectError("57014", () -> sleep.execute("select pg_sleep(600)"));
            }
            other.createStatement().execute("drop table jdbc_items");
        }
        System.out.println("ok");
    }

    /** The driver names a statement at its fifth use, and COMMIT too. */
    static void insertInBatches(Connection conn) throws SQLException {
        conn.setAutoCommit(false);
        String sql = "insert into jdbc_items (name) values (?)";
        try (PreparedStatement insert = conn.prepareStatement(sql, Statement.RETURN_GENERATED_KEYS)) {
            for (int batch = 0; batch < 10; batch++) {
                for (int n = 0; n < 20; n++) {
                    insert.setString(1, "item " + (20 * batch + n));
                    insert.addBatch();
                }
                expect(20, insert.executeBatch().length);
                ResultSet keys = insert.getGeneratedKeys();
                expect(20 * batch + 1, keys.next() ? keys.getInt("id") : null);
                conn.commit();
            }
        }
    }

    /** A fetch size makes the driver keep a named portal across Syncs. */
    static void readInPortions(Connection conn) throws SQLException {
        try (PreparedStatement select = conn.prepareStatement("select id from jdbc_items where id > ? order by id")) {
            select.setFetchSize(30);
            for (int round = 0; round < 7; round++) {
                select.setInt(1, 0);
                int rows = 0;
                for (ResultSet result = select.executeQuery(); result.next(); ) {
                    expect(++rows, result.getInt(1));
                }
                expect(200, rows);
                conn.commit();
            }
        }
    }

    static void undoToASavepoint(Connection conn) throws SQLException {
        Savepoint savepoint = conn.setSavepoint();
        expectError("23505", () -> conn.createStatement().execute("insert into jdbc_items (name) values ('item 1')"));
        conn.rollback(savepoint);
        expect(1, conn.createStatement().executeUpdate("insert into jdbc_items (name) values ('kept')"));
        conn.commit();
    }

    static Connection connect() throws SQLException {
        URI url = URI.create(System.getenv("DATABASE_URL"));
        String[] login = url.getUserInfo().split(":");
        String address = url.getHost() + ":" + url.getPort();
        return DriverManager.getConnection("jdbc:postgresql://" + address + url.getPath(), login[0], login[1]);
    }

    static String value(Connection conn, String sql) throws SQLException {
        try (Statement statement = conn.createStatement(); ResultSet result = statement.executeQuery(sql)) {
            return result.next() ? result.getString(1) : null;
        }
    }

    static void expect(Object want, Object got) {
        if (!Objects.equals(want, got)) {
            throw new AssertionError("got " + got + ", want " + want);
        }
    }

    interface Call {
        void run() throws SQLException;
    }

    static void expectError(String state, Call call) {
        try {
            call.run();
        } catch (SQLException e) {
            expect(state, e.getSQLState());
            return;
        }
        throw new AssertionError("no error, want " + state);
    }
}
