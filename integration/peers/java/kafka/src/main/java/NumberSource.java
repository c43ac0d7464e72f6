import java.util.*;
import org.apache.kafka.common.config.ConfigDef;
import org.apache.kafka.connect.connector.Task;
import org.apache.kafka.connect.data.Schema;
import org.apache.kafka.connect.source.*;

/** A source connector that writes 1, 2, 3 and so on to the topic "numbers". */
public class NumberSource extends SourceConnector {
    @Override public String version() { return "1"; }
    @Override public ConfigDef config() { return new ConfigDef(); }
    @Override public void start(Map<String, String> config) {}
    @Override public void stop() {}
    @Override public Class<? extends Task> taskClass() { return Counter.class; }
    @Override public List<Map<String, String>> taskConfigs(int max) { return List.of(Map.of()); }
    @Override public ExactlyOnceSupport exactlyOnceSupport(Map<String, String> config) { return ExactlyOnceSupport.SUPPORTED; }

    public static class Counter extends SourceTask {
        private static final Map<String, String> PARTITION = Map.of("source", "counter");
        private long last;

        @Override public String version() { return "1"; }
        @Override public void stop() {}

        @Override
        public void start(Map<String, String> config) {
            var offset = context.offsetStorageReader().offset(PARTITION);
            last = offset == null ? 0 : (Long) offset.get("last");
        }

        @Override
        public List<SourceRecord> poll() throws InterruptedException {
            Thread.sleep(20);
            var records = new ArrayList<SourceRecord>();
            while (records.size() < 10) {
                last++;
                records.add(new SourceRecord(PARTITION, Map.of("last", last), "numbers", Schema.STRING_SCHEMA, Long.toString(last)));
            }
            return records;
        }
    }
}
