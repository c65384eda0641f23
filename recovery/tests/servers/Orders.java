import java.sql.DriverManager;

/** The setup, the program and the check of h2.sh. */
public class Orders {
    public static void main(String[] arguments) throws Exception {
        try (var connection = DriverManager.getConnection("jdbc:h2:./orders");
                var statement = connection.createStatement()) {
            switch (arguments[0]) {
                case "setup" -> statement.execute("CREATE TABLE orders (id INT PRIMARY KEY)");
                case "write" -> {
                    for (int order = 1; order <= 5; order++) {
                        statement.execute("INSERT INTO orders VALUES (" + order + ")");
                        if (arguments[1].equals("synced")) {
                            statement.execute("CHECKPOINT SYNC");
                        }
                        System.out.println(order);
                    }
                }
                default -> {
                    var rows = statement.executeQuery("SELECT count(*) FROM orders");
                    rows.next();
                    long lost = new String(System.in.readAllBytes()).lines().count() - rows.getLong(1);
                    if (lost > 0) {
                        System.err.println(lost + " orders are lost");
                        System.exit(1);
                    }
                }
            }
        }
    }
}
