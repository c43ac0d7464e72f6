import static java.nio.charset.StandardCharsets.UTF_8;

import java.time.Duration;
import java.util.*;
import java.util.concurrent.*;
import java.util.stream.IntStream;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.*;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.errors.*;
import org.apache.kafka.common.serialization.*;

/** Checks of Kafka's Java client. The arguments are the broker's address and the name of a check. */
public class ClientChecks {
    private static final Duration POLL = Duration.ofMillis(50);
    private static final Duration PATIENCE = Duration.ofSeconds(60);

    private final String bootstrap;
    /** The name of the check, and of its topic, group and transactional ID. */
    private final String name;
    private final TopicPartition first;
    private final Admin admin;

    private ClientChecks(String bootstrap, String name) {
        this.bootstrap = bootstrap;
        this.name = name;
        first = new TopicPartition(name, 0);
        admin = Admin.create(config());
    }

    public static void main(String[] args) throws Exception {
        var checks = new ClientChecks(args[0], args[1]);
        try {
            ClientChecks.class.getDeclaredMethod(args[1]).invoke(checks);
        } finally {
            checks.admin.close(Duration.ZERO);
        }
    }

    void producerKeepsRecordsInEveryCodec() throws Exception {
        createTopic(1);
        var codecs = List.of("none", "gzip", "snappy", "lz4", "zstd");
        long timestamp = System.currentTimeMillis() - 1000;
        for (String codec : codecs) {
            try (var producer = producer("compression.type", codec)) {
                var record = new ProducerRecord<>(name, 0, timestamp, codec, codec.repeat(1000));
                record.headers().add("h", codec.getBytes(UTF_8)).add("h", null);
                producer.send(record);
                long offset = producer.send(new ProducerRecord<>(name, codec, null)).get().offset();
                equal("offset", offset, 2L * codecs.indexOf(codec) + 1);
            }
        }
        try (var consumer = consumer()) {
            consumer.assign(List.of(first));
            var records = read(consumer, 2 * codecs.size()).iterator();
            for (String codec : codecs) {
                var record = records.next();
                equal("key", record.key(), codec);
                equal("value", record.value(), codec.repeat(1000));
                equal("timestamp", record.timestamp(), timestamp);
                equal("first header", new String(record.headers().toArray()[0].value(), UTF_8), codec);
                equal("second header", record.headers().toArray()[1].value(), null);
                equal("tombstone", records.next().value(), null);
            }
            equal("offset for a time", consumer.offsetsForTimes(Map.of(first, timestamp + 1)).get(first).offset(), 1L);
        }
        try (var producer = producer("max.request.size", "4000000")) {
            fails(RecordTooLargeException.class, () -> producer.send(new ProducerRecord<>(name, "x".repeat(2 << 20))).get());
        }
    }

    void clientsLogInWithSasl() throws Exception {
        createTopic(1);
        for (String mechanism : List.of("PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512")) {
            try (var producer = producer(login(mechanism, "guest"))) {
                producer.send(new ProducerRecord<>(name, mechanism)).get();
            }
        }
        try (var producer = producer(login("SCRAM-SHA-256", "wrong"))) {
            fails(SaslAuthenticationException.class, () -> producer.send(new ProducerRecord<>(name, "x")).get());
        }
    }

    void classicGroupRebalancesAndResumes() throws Exception {
        groupRebalancesAndResumes(GroupType.CLASSIC, "group.protocol", "classic", "heartbeat.interval.ms", "200");
    }

    void consumerProtocolGroupRebalancesAndResumes() throws Exception {
        set(ConfigResource.Type.GROUP, "consumer.heartbeat.interval.ms", "200");
        groupRebalancesAndResumes(GroupType.CONSUMER, "group.protocol", "consumer");
    }

    /** The coordinator saves no group for such members, which neither they nor a description may show. */
    void membersThatKeepTheirPartitionsEnterTheGroupEpoch() throws Exception {
        set(ConfigResource.Type.GROUP, "consumer.heartbeat.interval.ms", "200");
        createTopic(2);
        var members = new ArrayList<Consumer<String, String>>();
        try {
            while (members.size() < 4) {
                members.add(consumer("group.protocol", "consumer"));
                members.get(members.size() - 1).subscribe(List.of(name));
                await("all members are in the group epoch", () -> {
                    members.forEach(member -> member.poll(POLL));
                    return isStable(members.size());
                });
                members.forEach(Consumer::commitSync);
            }
        } finally {
            members.forEach(Consumer::close);
        }
    }

    private boolean isStable(int members) throws Exception {
        ConsumerGroupDescription group;
        try {
            group = admin.describeConsumerGroups(List.of(name)).all().get().get(name);
        } catch (ExecutionException notCreatedYet) {
            return false;
        }
        return group.groupState() == GroupState.STABLE
            && group.members().size() == members
            && group.members().stream().allMatch(member -> member.memberEpoch().equals(group.groupEpoch()));
    }

    private void groupRebalancesAndResumes(GroupType type, String... settings) throws Exception {
        createTopic(4);
        try (var one = consumer(settings)) {
            one.subscribe(List.of(name));
            produce(0, 100, 4);
            equal("records of the first member", numbers(read(one, 100)), range(0, 100));
            one.commitSync();
            try (var two = consumer(settings)) {
                two.subscribe(List.of(name));
                await("each member has two partitions", () -> {
                    equal("repeated records", one.poll(POLL).count() + two.poll(POLL).count(), 0);
                    return one.assignment().size() == 2 && two.assignment().size() == 2;
                });
                var group = admin.describeConsumerGroups(List.of(name)).all().get().get(name);
                equal("type", group.type(), type);
                equal("members", group.members().size(), 2);
                fails(GroupNotEmptyException.class, () -> admin.deleteConsumerGroups(List.of(name)).all().get());
            }
            // An eager rebalance would deliver again what was read before it and not committed.
            await("the first member has all partitions again", () -> {
                equal("repeated records", one.poll(POLL).count(), 0);
                return one.assignment().size() == 4;
            });
            produce(100, 200, 4);
            equal("records after a member left", numbers(read(one, 100)), range(100, 200));
            one.commitSync();
        }
        equal("committed offset", committed(), 50L);
        admin.alterConsumerGroupOffsets(name, Map.of(first, new OffsetAndMetadata(49))).all().get();
        try (var consumer = consumer(settings)) {
            consumer.subscribe(List.of(name));
            equal("record after a reset", numbers(read(consumer, 1)), List.of(196));
        }
        admin.deleteConsumerGroups(List.of(name)).all().get();
    }

    void shareConsumerAcceptsReleasesAndRejects() throws Exception {
        createTopic(1);
        set(ConfigResource.Type.GROUP, "share.auto.offset.reset", "earliest");
        produce(0, 30, 1);
        var deliveries = new ArrayList<String>();
        var want = new ArrayList<String>();
        for (int i = 0; i < 30; i++) {
            want.add(i + " in delivery 1");
            if (i % 3 == 1) {
                want.add(i + " in delivery 2");
            }
        }
        try (var consumer = shareConsumer("share.acknowledgement.mode", "explicit")) {
            var outcomes = List.of(AcknowledgeType.ACCEPT, AcknowledgeType.RELEASE, AcknowledgeType.REJECT);
            await("all deliveries arrive", () -> {
                for (var record : consumer.poll(POLL)) {
                    short count = record.deliveryCount().orElseThrow();
                    deliveries.add(record.value() + " in delivery " + count);
                    consumer.acknowledge(record, count > 1 ? AcknowledgeType.ACCEPT : outcomes.get((int) record.offset() % 3));
                }
                consumer.commitSync().values().forEach(error -> equal("acknowledgement error", error, Optional.empty()));
                return deliveries.size() >= want.size();
            });
            equal("members", admin.describeShareGroups(List.of(name)).all().get().get(name).members().size(), 1);
        }
        equal("deliveries", deliveries.stream().sorted().toList(), want.stream().sorted().toList());

        produce(30, 40, 1);
        var later = new ArrayList<ConsumerRecord<String, String>>();
        try (var consumer = shareConsumer()) {
            await("the later records arrive", () -> {
                consumer.poll(POLL).forEach(later::add);
                return later.size() >= 10;
            });
            consumer.commitSync();
        }
        equal("records of the next member", numbers(later), range(30, 40));
        await("the start offset is 40", () -> admin.listShareGroupOffsets(Map.of(name, new ListShareGroupOffsetsSpec()))
            .partitionsToOffsetInfo(name).get().get(first).startOffset() == 40);
    }

    void transactionsCommitAbortAndFence() throws Exception {
        createTopic(1);
        try (var old = producer("transactional.id", name);
            var next = producer("transactional.id", name);
            var consumer = consumer("isolation.level", "read_committed")) {
            consumer.subscribe(List.of(name));
            old.initTransactions();
            old.beginTransaction();
            old.send(new ProducerRecord<>(name, "1"));
            old.commitTransaction();
            equal("committed record", numbers(read(consumer, 1)), List.of(1));

            old.beginTransaction();
            old.send(new ProducerRecord<>(name, "2")).get();
            old.sendOffsetsToTransaction(Map.of(first, new OffsetAndMetadata(1)), consumer.groupMetadata());
            old.abortTransaction();
            equal("offset after an abort", committed(), null);

            old.beginTransaction();
            old.send(new ProducerRecord<>(name, "3")).get();
            var open = admin.describeTransactions(List.of(name)).description(name).get();
            equal("state", open.state(), TransactionState.ONGOING);
            equal("partitions", open.topicPartitions(), Set.of(first));
            next.initTransactions();
            fails(ProducerFencedException.class, () -> {
                old.commitTransaction();
                return null;
            });

            next.beginTransaction();
            next.send(new ProducerRecord<>(name, "4"));
            next.sendOffsetsToTransaction(Map.of(first, new OffsetAndMetadata(2)), consumer.groupMetadata());
            next.commitTransaction();
            equal("record after two aborts", numbers(read(consumer, 1)), List.of(4));
            equal("offset after a commit", committed(), 2L);
        }
    }

    void adminManagesTopics() throws Exception {
        equal("brokers", admin.describeCluster().nodes().get().size(), 1);
        admin.describeFeatures().featureMetadata().get();
        createTopic(2);
        fails(TopicExistsException.class, () -> admin.createTopics(List.of(new NewTopic(name, 1, (short) 1))).all().get());
        equal("listed", admin.listTopics().names().get().contains(name), true);
        admin.createPartitions(Map.of(name, NewPartitions.increaseTo(3))).all().get();
        var topic = admin.describeTopics(List.of(name)).allTopicNames().get().get(name);
        equal("partitions", topic.partitions().size(), 3);
        var byId = admin.describeTopics(TopicCollection.ofTopicIds(List.of(topic.topicId()))).allTopicIds().get();
        equal("name of the ID", byId.get(topic.topicId()).name(), name);

        set(ConfigResource.Type.TOPIC, "retention.ms", "3600000");
        var resource = new ConfigResource(ConfigResource.Type.TOPIC, name);
        var retention = admin.describeConfigs(List.of(resource)).all().get().get(resource).get("retention.ms");
        equal("retention.ms", retention.value(), "3600000");
        equal("source", retention.source(), ConfigEntry.ConfigSource.DYNAMIC_TOPIC_CONFIG);

        produce(0, 10, 1);
        admin.deleteRecords(Map.of(first, RecordsToDelete.beforeOffset(4))).all().get();
        equal("earliest offset", admin.listOffsets(Map.of(first, OffsetSpec.earliest())).all().get().get(first).offset(), 4L);
        equal("latest offset", admin.listOffsets(Map.of(first, OffsetSpec.latest())).all().get().get(first).offset(), 10L);
        equal("producers", admin.describeProducers(List.of(first)).all().get().get(first).activeProducers().size(), 1);

        admin.createTopics(List.of(new NewTopic("spread", 4, (short) 1).configs(Map.of("placement", "spread")))).all().get();
        admin.deleteTopics(List.of(name)).all().get();
        fails(UnknownTopicOrPartitionException.class, () -> admin.describeTopics(List.of(name)).allTopicNames().get());
    }

    /** Returns the client settings, given as names and values in turn. */
    private Map<String, Object> config(String... settings) {
        var config = new HashMap<String, Object>(Map.of("bootstrap.servers", bootstrap));
        for (int i = 0; i < settings.length; i += 2) {
            config.put(settings[i], settings[i + 1]);
        }
        return config;
    }

    private static String[] login(String mechanism, String password) {
        String module = mechanism.equals("PLAIN") ? "plain.PlainLoginModule" : "scram.ScramLoginModule";
        String jaas = "org.apache.kafka.common.security.%s required username=\"guest\" password=\"%s\";".formatted(module, password);
        return new String[] {"security.protocol", "SASL_PLAINTEXT", "sasl.mechanism", mechanism, "sasl.jaas.config", jaas};
    }

    private KafkaProducer<String, String> producer(String... settings) {
        return new KafkaProducer<>(config(settings), new StringSerializer(), new StringSerializer());
    }

    private KafkaConsumer<String, String> consumer(String... settings) {
        var config = config(settings);
        config.putAll(Map.of("group.id", name, "auto.offset.reset", "earliest", "enable.auto.commit", "false"));
        return new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer());
    }

    private KafkaShareConsumer<String, String> shareConsumer(String... settings) {
        var config = config(settings);
        config.put("group.id", name);
        var consumer = new KafkaShareConsumer<>(config, new StringDeserializer(), new StringDeserializer());
        consumer.subscribe(List.of(name));
        return consumer;
    }

    private void createTopic(int partitions) throws Exception {
        admin.createTopics(List.of(new NewTopic(name, partitions, (short) 1))).all().get();
    }

    private void set(ConfigResource.Type type, String key, String value) throws Exception {
        var change = new AlterConfigOp(new ConfigEntry(key, value), AlterConfigOp.OpType.SET);
        admin.incrementalAlterConfigs(Map.of(new ConfigResource(type, name), List.of(change))).all().get();
    }

    private Long committed() throws Exception {
        var offset = admin.listConsumerGroupOffsets(name).partitionsToOffsetAndMetadata().get().get(first);
        return offset == null ? null : offset.offset();
    }

    /** Writes the numbers of a range to the partitions in turn. */
    private void produce(int from, int to, int partitions) throws Exception {
        try (var producer = producer()) {
            var sends = range(from, to).stream()
                .map(i -> producer.send(new ProducerRecord<>(name, i % partitions, "key", i.toString()))).toList();
            for (var send : sends) {
                send.get();
            }
        }
    }

    private static List<ConsumerRecord<String, String>> read(Consumer<String, String> consumer, int count) throws Exception {
        var records = new ArrayList<ConsumerRecord<String, String>>();
        await(count + " records arrive", () -> {
            consumer.poll(POLL).forEach(records::add);
            return records.size() >= count;
        });
        return records;
    }

    private static List<Integer> numbers(List<ConsumerRecord<String, String>> records) {
        return records.stream().map(record -> Integer.valueOf(record.value())).sorted().toList();
    }

    private static List<Integer> range(int from, int to) {
        return IntStream.range(from, to).boxed().toList();
    }

    private static void await(String what, Callable<Boolean> condition) throws Exception {
        long deadline = System.nanoTime() + PATIENCE.toNanos();
        while (!condition.call()) {
            if (System.nanoTime() > deadline) {
                throw new AssertionError("timed out waiting until " + what);
            }
        }
    }

    private static void equal(String what, Object got, Object want) {
        if (!Objects.equals(got, want)) {
            throw new AssertionError(what + ": got " + got + ", want " + want);
        }
    }

    private static void fails(Class<? extends Exception> want, Callable<?> call) {
        try {
            call.call();
        } catch (Exception e) {
            if (want.isInstance(e) || want.isInstance(e.getCause())) {
                return;
            }
            throw new AssertionError("got " + e + ", want " + want.getSimpleName(), e);
        }
        throw new AssertionError("got no error, want " + want.getSimpleName());
    }
}
