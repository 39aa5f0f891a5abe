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
 * Arguments: addresses, and `--quick` for fewer and smaller files. The systems take turns in each workload. A line has
 * the median rate of each with its ratio to the first one, and the limit of the client: the ratio at which this program
 * alone would keep all cores busy.
 */
public class Bench {
    /** Connections that the clients share. */
    private static final int CONNECTIONS = 8;
    /** The median leaves out the first rounds, in which Java compiles. */
    private static final int ROUNDS = 5;

    /** One operation of a client in its directory, with its number. */
    private interface Step {
        void run(FileSystem files, Path directory, int number) throws Exception;
    }

    /** The connections to each system. */
    private static final List<FileSystem[]> SYSTEMS = new ArrayList<>();
    private static final Path TOP = new Path("/bench-" + System.nanoTime());

    public static void main(String[] arguments) throws Exception {
        List<String> addresses = new ArrayList<>(List.of(arguments));
        int scale = addresses.remove("--quick") ? 1 : 4;
        Configuration configuration = new Configuration();
        for (String address : addresses) {
            FileSystem[] connections = new FileSystem[CONNECTIONS];
            for (int i = 0; i < CONNECTIONS; i++) connections[i] = FileSystem.newInstance(new URI(address), configuration);
            SYSTEMS.add(connections);
        }
        try {
            for (int clients : new int[] {64, 8, 1}) names(clients, scale * (256 / clients + 12));
            log(scale * 200);
            // Last, because HDFS leaves the disk busy.
            large(scale * 256);
        } finally {
            for (FileSystem[] system : SYSTEMS) system[0].delete(TOP, true);
        }
        System.exit(0);
    }

    private static void names(int clients, int each) throws Exception {
        measure("create empty", clients, each, 1, (files, in, i) -> files.create(new Path(in, "e" + i), true).close());
        measure("stat", clients, each, 1, (files, in, i) -> files.getFileStatus(new Path(in, "e" + i)));
        measure("rename", clients, each, 1,
                (files, in, i) -> require(files.rename(new Path(in, "e" + i), new Path(in, "r" + i))));
        measure("delete", clients, each, 1, (files, in, i) -> require(files.delete(new Path(in, "r" + i), false)));
        measure("write 4 KiB", clients, each / 5, 1, (files, in, i) -> {
            try (FSDataOutputStream out = files.create(new Path(in, "s" + i), true)) {
                out.write(new byte[4096]);
            }
        });
        measure("read 4 KiB", clients, each / 5, 1, (files, in, i) -> {
            try (FSDataInputStream content = files.open(new Path(in, "s" + i))) {
                content.readFully(0, new byte[4096]);
            }
        });
    }

    private static void log(int records) throws Exception {
        // Closed afterwards: HDFS often takes 400 ms for that.
        List<FSDataOutputStream> logs = new ArrayList<>();
        for (String call : List.of("hflush", "hsync")) {
            measure("append, " + call, 1, 1, records, (files, in, i) -> {
                FSDataOutputStream out = files.create(new Path(in, call), true);
                logs.add(out);
                for (int record = 0; record < records; record++) {
                    out.write(new byte[100]);
                    if (call.equals("hsync")) out.hsync();
                    else out.hflush();
                }
            });
        }
        for (FSDataOutputStream out : logs) out.close();
    }

    private static void large(int mebibytes) throws Exception {
        byte[] piece = new byte[1 << 20];
        new Random(1).nextBytes(piece);
        measure("write large, MiB", 1, 1, mebibytes, (files, in, i) -> {
            try (FSDataOutputStream out = files.create(new Path(in, "large"), true)) {
                for (int written = 0; written < mebibytes; written++) out.write(piece);
            }
        });
        measure("read large, MiB", 1, 1, mebibytes, (files, in, i) -> {
            try (FSDataInputStream content = files.open(new Path(in, "large"))) {
                while (content.read(piece) > 0) {}
            }
        });
    }

    /** Prints the line of a workload in which each client does `each` steps, and a step counts as `units`. */
    private static void measure(String name, int clients, int each, int units, Step step) throws Exception {
        OperatingSystemMXBean machine = ManagementFactory.getPlatformMXBean(OperatingSystemMXBean.class);
        double work = (double) clients * each * units;
        double[][] rates = new double[SYSTEMS.size()][ROUNDS];
        double[] limits = new double[ROUNDS * SYSTEMS.size()];
        for (int round = 0; round < ROUNDS; round++) {
            for (int turn = 0; turn < SYSTEMS.size(); turn++) {
                int system = (round + turn) % SYSTEMS.size();
                Path top = new Path(TOP, clients + "-" + round);
                for (int client = 0; client < clients; client++) SYSTEMS.get(system)[0].mkdirs(new Path(top, "c" + client));
                // No system pays for the unwritten data of another one on this machine.
                new ProcessBuilder("sync").start().waitFor();
                long cpuNs = machine.getProcessCpuTime();
                rates[system][round] = work / seconds(SYSTEMS.get(system), top, clients, each, step);
                cpuNs = machine.getProcessCpuTime() - cpuNs;
                limits[round * SYSTEMS.size() + turn] = work * machine.getAvailableProcessors() / (cpuNs / 1e9);
            }
        }
        double first = median(rates[0]);
        System.out.printf("%-16s %3d clients", name, clients);
        for (double[] system : rates) System.out.printf(" %7.0f /s (%5.2f)", median(system), median(system) / first);
        System.out.printf("   limit of the client %.1f%n", median(limits) / first);
    }

    /** Returns the time in which all clients do their steps. */
    private static double seconds(FileSystem[] connections, Path top, int clients, int each, Step step) throws Exception {
        ExecutorService pool = Executors.newFixedThreadPool(clients);
        try {
            List<Future<?>> ended = new ArrayList<>();
            long start = System.nanoTime();
            for (int client = 0; client < clients; client++) {
                FileSystem files = connections[client % CONNECTIONS];
                Path directory = new Path(top, "c" + client);
                ended.add(pool.submit(() -> {
                    for (int number = 0; number < each; number++) step.run(files, directory, number);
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
