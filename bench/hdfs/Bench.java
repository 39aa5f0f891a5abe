import com.sun.management.OperatingSystemMXBean;
import java.lang.management.ManagementFactory;
import java.net.URI;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Random;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.fs.FSDataInputStream;
import org.apache.hadoop.fs.FSDataOutputStream;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.Path;

/**
 * Measures file systems side by side through Hadoop's own client: a large file, small files, and names.
 *
 * Arguments: addresses, and `--quick` for rounds of 0.2 seconds instead of one. The systems take turns in each workload. A
 * line has the median rate of each with its ratio to the first one, and the limit of the client: the ratio at which this
 * program alone would keep all cores busy.
 */
public class Bench {
    /** Connections that the clients share. */
    private static final int CONNECTIONS = 8;
    /** The median leaves out the first rounds, in which Java compiles. */
    private static final int ROUNDS = Integer.getInteger("rounds", 5);
    /** Groups of rows. The large file is last, because HDFS leaves the disk busy. */
    private static final String[] GROUPS = System.getProperty("rows", "names,log,large").split(",");
    /** Threads that make the files which a row expects. */
    private static final int PREPARERS = 64;

    /** One operation of a client in its directory, with its number. */
    private interface Step {
        void run(FileSystem files, Path directory, int number) throws Exception;
    }

    /** A line of the output; a step counts as `units`. */
    private record Row(String name, int units, Step step) {}

    /** A new directory in which each of the clients does `each` steps. */
    private record Batch(FileSystem[] connections, Path top, int clients, int each) {}

    /** What one system has done for a row in one round. */
    private static class Total {
        double units, seconds, cpuSeconds;
    }

    /** The connections to each system. */
    private static final List<FileSystem[]> SYSTEMS = new ArrayList<>();
    private static final Path TOP = new Path("/bench-" + System.nanoTime());
    private static final OperatingSystemMXBean MACHINE = ManagementFactory.getPlatformMXBean(OperatingSystemMXBean.class);
    /** Minimum time of a row on each system in each round. */
    private static double roundSeconds;
    private static int batches;

    public static void main(String[] arguments) throws Exception {
        List<String> addresses = new ArrayList<>(List.of(arguments));
        roundSeconds = addresses.remove("--quick") ? 0.2 : 1.0;
        Configuration configuration = new Configuration();
        for (String address : addresses) {
            FileSystem[] connections = new FileSystem[CONNECTIONS];
            for (int i = 0; i < CONNECTIONS; i++) connections[i] = FileSystem.newInstance(new URI(address), configuration);
            SYSTEMS.add(connections);
        }
        try {
            for (String group : GROUPS) {
                switch (group) {
                    case "names" -> {
                        for (int clients : new int[] {64, 8, 1}) names(clients);
                    }
                    case "log" -> log(400);
                    case "large" -> large(256);
                    default -> throw new IllegalArgumentException("unknown rows: " + group);
                }
            }
        } finally {
            for (FileSystem[] system : SYSTEMS) system[0].delete(TOP, true);
        }
        System.exit(0);
    }

    private static void names(int clients) throws Exception {
        Step create = (files, in, i) -> files.create(new Path(in, "e" + i), true).close();
        measure(clients, 256 / clients + 12, null, new Row("create empty", 1, create));
        measure(clients, 1024 / clients + 16, create,
                new Row("stat", 1, (files, in, i) -> files.getFileStatus(new Path(in, "e" + i))),
                new Row("rename", 1, (files, in, i) -> require(files.rename(new Path(in, "e" + i), new Path(in, "r" + i)))),
                new Row("delete", 1, (files, in, i) -> require(files.delete(new Path(in, "r" + i), false))));
        Step write = (files, in, i) -> {
            try (FSDataOutputStream out = files.create(new Path(in, "s" + i), true)) {
                out.write(new byte[4096]);
            }
        };
        measure(clients, 16 / clients + 2, null, new Row("write 4 KiB", 1, write));
        measure(clients, 256 / clients, write, new Row("read 4 KiB", 1, (files, in, i) -> {
            try (FSDataInputStream content = files.open(new Path(in, "s" + i))) {
                content.readFully(0, new byte[4096]);
            }
        }));
    }

    private static void log(int records) throws Exception {
        // Closed afterwards: HDFS often takes 400 ms for that.
        List<FSDataOutputStream> logs = new ArrayList<>();
        for (String call : List.of("hflush", "hsync")) {
            measure(1, 1, null, new Row("append, " + call, records, (files, in, i) -> {
                FSDataOutputStream out = files.create(new Path(in, call), true);
                logs.add(out);
                for (int record = 0; record < records; record++) {
                    out.write(new byte[100]);
                    if (call.equals("hsync")) out.hsync();
                    else out.hflush();
                }
            }));
        }
        for (FSDataOutputStream out : logs) out.close();
    }

    private static void large(int mebibytes) throws Exception {
        byte[] piece = new byte[1 << 20];
        new Random(1).nextBytes(piece);
        Row write = new Row("write large, MiB", mebibytes, (files, in, i) -> {
            try (FSDataOutputStream out = files.create(new Path(in, "large"), true)) {
                for (int written = 0; written < mebibytes; written++) out.write(piece);
            }
        });
        measure(1, 1, null, write, new Row("read large, MiB", mebibytes, (files, in, i) -> {
            try (FSDataInputStream content = files.open(new Path(in, "large"))) {
                while (content.read(piece) > 0) {}
            }
        }));
    }

    /** Prints the lines of rows that follow each other on the same files, which `prepare` makes unless it is null. */
    private static void measure(int clients, int each, Step prepare, Row... rows) throws Exception {
        Total[][][] totals = new Total[SYSTEMS.size()][ROUNDS][];
        for (int round = 0; round < ROUNDS; round++) {
            for (int turn = 0; turn < SYSTEMS.size(); turn++) {
                int system = (round + turn) % SYSTEMS.size();
                totals[system][round] = takeTurn(SYSTEMS.get(system), clients, each, prepare, rows);
            }
        }
        for (int row = 0; row < rows.length; row++) {
            double[][] rates = new double[SYSTEMS.size()][ROUNDS];
            double[] limits = new double[SYSTEMS.size() * ROUNDS];
            for (int i = 0; i < limits.length; i++) {
                Total total = totals[i / ROUNDS][i % ROUNDS][row];
                rates[i / ROUNDS][i % ROUNDS] = total.units / total.seconds;
                limits[i] = total.units * MACHINE.getAvailableProcessors() / total.cpuSeconds;
            }
            double first = median(rates[0]);
            System.out.printf("%-16s %3d clients", rows[row].name(), clients);
            for (double[] system : rates) System.out.printf(" %7.0f /s (%5.2f)", median(system), median(system) / first);
            System.out.printf("   limit of the client %.1f%n", median(limits) / first);
        }
    }

    /** Runs batches on one system until each row has had its time. */
    private static Total[] takeTurn(FileSystem[] connections, int clients, int each, Step prepare, Row[] rows) throws Exception {
        Total[] totals = new Total[rows.length];
        Arrays.setAll(totals, row -> new Total());
        for (int due = rows.length; due > 0; ) {
            Batch batch = new Batch(connections, new Path(TOP, "b" + batches++), clients, each);
            for (int client = 0; client < clients; client++) connections[0].mkdirs(new Path(batch.top(), "c" + client));
            if (prepare != null) seconds(batch, Math.max(1, PREPARERS / clients), prepare);
            for (int row = 0; row < due; row++) {
                // No system pays for the unwritten data of another one on this machine.
                new ProcessBuilder("sync").start().waitFor();
                long cpuNs = MACHINE.getProcessCpuTime();
                totals[row].seconds += seconds(batch, 1, rows[row].step());
                totals[row].cpuSeconds += (MACHINE.getProcessCpuTime() - cpuNs) / 1e9;
                totals[row].units += (double) clients * each * rows[row].units();
            }
            // A row goes on for as long as a later one needs its files.
            while (due > 0 && totals[due - 1].seconds >= roundSeconds) due--;
        }
        return totals;
    }

    /** Returns the time in which all clients do their steps, each with this many threads. */
    private static double seconds(Batch batch, int threads, Step step) throws Exception {
        ExecutorService pool = Executors.newFixedThreadPool(batch.clients() * threads);
        try {
            List<Future<?>> ended = new ArrayList<>();
            long start = System.nanoTime();
            for (int thread = 0; thread < batch.clients() * threads; thread++) {
                FileSystem files = batch.connections()[thread % CONNECTIONS];
                Path directory = new Path(batch.top(), "c" + thread / threads);
                int first = thread % threads;
                ended.add(pool.submit(() -> {
                    for (int number = first; number < batch.each(); number += threads) step.run(files, directory, number);
                    return null;
                }));
            }
            for (Future<?> client : ended) client.get();
            return (System.nanoTime() - start) / 1e9;
        } finally {
            pool.shutdown();
        }
    }

    private static double median(double[] values) {
        return Arrays.stream(values).sorted().toArray()[values.length / 2];
    }

    private static void require(boolean isDone) {
        if (!isDone) throw new IllegalStateException("the file system answered false");
    }
}
