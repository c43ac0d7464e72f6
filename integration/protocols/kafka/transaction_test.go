package kafka

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"net/http"
	"path/filepath"
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// rawProducer is a transactional producer of partition 0 that sends single requests. Its methods
// that end in Request need no connection.
type rawProducer struct {
	*rawConn
	id       string
	producer int64
	epoch    int16
	sequence int32
	older    bool // use the versions before KIP-890
}

func (p *rawProducer) addRequest(topic string, partitions ...int32) *kmsg.AddPartitionsToTxnRequest {
	return &kmsg.AddPartitionsToTxnRequest{
		Version:         3,
		TransactionalID: p.id,
		ProducerID:      p.producer,
		ProducerEpoch:   p.epoch,
		Topics:          []kmsg.AddPartitionsToTxnRequestTopic{{Topic: topic, Partitions: partitions}},
	}
}

func (p *rawProducer) addGroupRequest(group string) *kmsg.AddOffsetsToTxnRequest {
	return &kmsg.AddOffsetsToTxnRequest{
		Version:         3,
		TransactionalID: p.id,
		ProducerID:      p.producer,
		ProducerEpoch:   p.epoch,
		Group:           group,
	}
}

// version returns first, the first version of an API with KIP-890, or the one before.
func (p *rawProducer) version(first int16) int16 {
	if p.older {
		return first - 1
	}
	return first
}

func (p *rawProducer) produceRequest(topic string, topicID [16]byte, value string) *kmsg.ProduceRequest {
	batch := makeProducerBatch(p.producer, p.epoch, p.sequence, 1_700_000_000_000, value)
	batch[22] |= 0x10 // transactional
	binary.BigEndian.PutUint32(batch[17:], crc32.Checksum(batch[21:], crc32.MakeTable(crc32.Castagnoli)))
	return &kmsg.ProduceRequest{
		Version:       p.version(12),
		TransactionID: &p.id,
		Acks:          -1,
		TimeoutMillis: 10_000,
		Topics: []kmsg.ProduceRequestTopic{{
			Topic:      topic,
			TopicID:    topicID,
			Partitions: []kmsg.ProduceRequestTopicPartition{{Records: batch}},
		}},
	}
}

func (p *rawProducer) offsetRequest(group, topic string, offset int64) *kmsg.TxnOffsetCommitRequest {
	return &kmsg.TxnOffsetCommitRequest{
		Version:         p.version(5),
		TransactionalID: p.id,
		ProducerID:      p.producer,
		ProducerEpoch:   p.epoch,
		Group:           group,
		Generation:      -1,
		Topics: []kmsg.TxnOffsetCommitRequestTopic{{
			Topic:      topic,
			Partitions: []kmsg.TxnOffsetCommitRequestTopicPartition{{Offset: offset, LeaderEpoch: -1, Metadata: new("m")}},
		}},
	}
}

func (p *rawProducer) endRequest(commit bool) *kmsg.EndTxnRequest {
	return &kmsg.EndTxnRequest{
		Version:         p.version(5),
		TransactionalID: p.id,
		ProducerID:      p.producer,
		ProducerEpoch:   p.epoch,
		Commit:          commit,
	}
}

// ended takes the next epoch from a response that has one.
func (p *rawProducer) ended(resp *kmsg.EndTxnResponse) {
	if resp.Version >= 5 && resp.ErrorCode == 0 {
		p.producer, p.epoch = resp.ProducerID, resp.ProducerEpoch
		p.sequence = 0
	}
}

// newProducer returns a producer that has not called init.
func newProducer(t *testing.T, at harness.Addresses, id string) *rawProducer {
	t.Helper()
	return &rawProducer{rawConn: dialRaw(t, at.Kafka), id: id, producer: -1, epoch: -1}
}

// startProducer creates a topic, and returns a producer whose transactional ID is the topic's name.
func startProducer(t *testing.T, at harness.Addresses) (p *rawProducer, topic string) {
	t.Helper()
	topic = harness.Name("txn")
	_, err := admin(t, at).CreateTopic(limited(t), 1, -1, nil, topic)
	must(t, err)
	p = newProducer(t, at, topic)
	must(t, p.init(600_000))
	return p, topic
}

func (p *rawProducer) init(timeoutMillis int32) error {
	resp := p.request(&kmsg.InitProducerIDRequest{
		Version:                  4,
		TransactionalID:          &p.id,
		TransactionTimeoutMillis: timeoutMillis,
		ProducerID:               p.producer,
		ProducerEpoch:            p.epoch,
	}).(*kmsg.InitProducerIDResponse)
	if resp.ErrorCode == 0 {
		p.producer, p.epoch = resp.ProducerID, resp.ProducerEpoch
		p.sequence = 0
	}
	return kerr.ErrorForCode(resp.ErrorCode)
}

func (p *rawProducer) add(topic string) error {
	return kerr.ErrorForCode(p.request(p.addRequest(topic,
		0)).(*kmsg.AddPartitionsToTxnResponse).Topics[0].Partitions[0].ErrorCode)
}

func (p *rawProducer) write(topic, value string) error {
	code := p.request(p.produceRequest(topic, [16]byte{}, value)).(*kmsg.ProduceResponse).Topics[0].Partitions[0].ErrorCode
	if code == 0 {
		p.sequence++
	}
	return kerr.ErrorForCode(code)
}

func (p *rawProducer) commitOffset(req *kmsg.TxnOffsetCommitRequest) error {
	return kerr.ErrorForCode(p.request(req).(*kmsg.TxnOffsetCommitResponse).Topics[0].Partitions[0].ErrorCode)
}

func (p *rawProducer) end(commit bool) error {
	resp := p.request(p.endRequest(commit)).(*kmsg.EndTxnResponse)
	p.ended(resp)
	return kerr.ErrorForCode(resp.ErrorCode)
}

// state returns the state that DescribeTransactions reports, or "" if the ID does not exist.
func (p *rawProducer) state() string {
	return p.request(&kmsg.DescribeTransactionsRequest{TransactionalIDs: []string{p.id}}).(*kmsg.DescribeTransactionsResponse).TransactionStates[0].State
}

// stableOffset is OffsetFetch with require_stable for partition 0.
func (c *rawConn) stableOffset(group, topic string) (int64, error) {
	p := c.request(&kmsg.OffsetFetchRequest{
		Version:       7,
		RequireStable: true,
		Group:         group,
		Topics:        []kmsg.OffsetFetchRequestTopic{{Topic: topic, Partitions: []int32{0}}},
	}).(*kmsg.OffsetFetchResponse).Topics[0].Partitions[0]
	return p.Offset, kerr.ErrorForCode(p.ErrorCode)
}

func wantError(t *testing.T, what string, got, want error) {
	t.Helper()
	if got != want {
		t.Fatalf("%s: got %v, want %v", what, got, want)
	}
}

// wantCommitted checks the values that a read_committed consumer gets from a topic with one
// partition. It appends a record, and so also checks that no transaction is open.
func wantCommitted(t *testing.T, at harness.Addresses, topic string, want ...string) {
	t.Helper()
	cl := at.DialKafka(t, kgo.ConsumeTopics(topic), kgo.FetchIsolationLevel(kgo.ReadCommitted()))

	produce(limited(t), t, cl, &kgo.Record{Topic: topic, Value: []byte("end")})
	var got []string
	for _, r := range consume(limited(t), t, cl, len(want)+1) {
		got = append(got, string(r.Value))
	}
	if !slices.Equal(got, append(want, "end")) {
		t.Errorf("committed records of %s: got %q, want %q and the end", topic, got, want)
	}
}

func TestTransactionsCommitAndAbortAcrossTopics(t *testing.T) {
	t.Parallel()
	ctx := limited(t)
	topics := []string{harness.Name("txn"), harness.Name("txn")}
	cl := shared.DialKafka(t, kgo.TransactionalID(topics[0]))
	for _, value := range []string{"one", "aborted", "two"} {
		must(t, cl.BeginTransaction())
		produce(ctx, t, cl, &kgo.Record{Topic: topics[0], Value: []byte(value)},
			&kgo.Record{Topic: topics[1], Value: []byte(value)})
		must(t, cl.EndTransaction(ctx, value != "aborted"))
	}

	if _, epoch, _ := cl.ProducerID(ctx); epoch != 3 {
		t.Errorf("epoch after three transactions = %d, want 3 (KIP-890)", epoch)
	}

	for _, topic := range topics {
		wantCommitted(t, shared, topic, "one", "two")
	}
}

func TestDelayedRequestsMissTheNextTransaction(t *testing.T) {
	t.Parallel()
	p, topic := startProducer(t, shared)

	must(t, p.write(topic, "aborted"))
	delayed := *p
	must(t, p.end(false))
	wantError(t, "delayed Produce", delayed.write(topic, "delayed"), kerr.InvalidProducerEpoch)

	must(t, p.write(topic, "committed"))
	wantError(t, "delayed EndTxn", delayed.end(false), kerr.ProducerFenced)
	must(t, p.end(true))
	wantCommitted(t, shared, topic, "committed")
}

func TestOlderProducersMustAddPartitions(t *testing.T) {
	t.Parallel()
	p, topic := startProducer(t, shared)

	p.older = true
	wantError(t, "Produce before AddPartitionsToTxn", p.write(topic, "early"), kerr.InvalidTxnState)
	must(t, p.add(topic))
	must(t, p.write(topic, "one"))
	wantError(t, "TxnOffsetCommit before AddOffsetsToTxn", p.commitOffset(p.offsetRequest(topic, topic, 1)), kerr.InvalidTxnState)

	must(t, p.end(true))
	wantError(t, "Produce after EndTxn", p.write(topic, "late"), kerr.InvalidTxnState)
	must(t, p.add(topic))
	must(t, p.write(topic, "two"))
	must(t, p.end(true))
	wantCommitted(t, shared, topic, "one", "two")
}

func TestOffsetsCommitWithTheTransaction(t *testing.T) {
	t.Parallel()
	p, topic := startProducer(t, shared)

	for _, commit := range []bool{false, true} {
		must(t, p.commitOffset(p.offsetRequest(topic, topic, 5)))
		_, err := p.stableOffset(topic, topic)
		wantError(t, "OffsetFetch during the transaction", err, kerr.UnstableOffsetCommit)
		must(t, p.end(commit))
		want := map[bool]int64{false: -1, true: 5}[commit]
		if got, err := p.stableOffset(topic, topic); got != want || err != nil {
			t.Errorf("offset after commit=%v: got %d, %v, want %d", commit, got, err, want)
		}
	}

	zombie := p.offsetRequest(topic, topic, 9)
	zombie.MemberID, zombie.Generation = "gone", 3
	wantError(t, "TxnOffsetCommit of a former member", p.commitOffset(zombie), kerr.IllegalGeneration)
	if got, err := p.stableOffset(topic, topic); got != 5 || err != nil {
		t.Errorf("offset after a refused commit: got %d, %v, want 5", got, err)
	}
}

func TestTransactionSurvivesTheDeletionOfATopic(t *testing.T) {
	t.Parallel()
	p, topic := startProducer(t, shared)
	_, doomed := startProducer(t, shared)

	must(t, p.write(doomed, "lost"))
	p.sequence = 0
	must(t, p.write(topic, "kept"))
	_, err := admin(t, shared).DeleteTopic(limited(t), doomed)
	must(t, err)
	must(t, p.end(true))

	wait.Equal(wait.Within(t, longTimeout), "the transaction is complete", "CompleteCommit", func() string { return p.state() })
	wantCommitted(t, shared, topic, "kept")
}

func TestTransactionsSurviveAKill(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	b := harness.Start(t)
	committed, committedTopic := startProducer(t, b.Addresses)
	open, openTopic := startProducer(t, b.Addresses)
	abandoned, abandonedTopic := startProducer(t, b.Addresses)

	must(t, committed.write(committedTopic, "one"))
	retry := *committed
	must(t, committed.end(true))
	must(t, open.write(openTopic, "one"))
	must(t, open.commitOffset(open.offsetRequest("g", openTopic, 1)))
	must(t, abandoned.init(1000))
	must(t, abandoned.write(abandonedTopic, "abandoned"))
	b.Kill()
	b.Run()
	for _, p := range []*rawProducer{&retry, open, abandoned} {
		p.rawConn = dialRaw(t, b.Kafka)
	}

	must(t, retry.end(true))
	if retry.epoch != committed.epoch {
		t.Errorf("epoch from the repeated commit = %d, want %d", retry.epoch, committed.epoch)
	}
	wantCommitted(t, b.Addresses, committedTopic, "one")

	_, err := open.stableOffset("g", openTopic)
	wantError(t, "OffsetFetch during the transaction", err, kerr.UnstableOffsetCommit)
	must(t, open.write(openTopic, "two"))
	must(t, open.end(true))
	wantCommitted(t, b.Addresses, openTopic, "one", "two")

	wantCommitted(t, b.Addresses, abandonedTopic)
	wantError(t, "commit after the timeout", abandoned.end(true), kerr.ProducerFenced)
	must(t, abandoned.init(1000))
}

func TestRestoreAbortsOpenTransactions(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	b := harness.Start(t)
	p, topic := startProducer(t, b.Addresses)

	must(t, p.write(topic, "committed"))
	must(t, p.end(true))
	must(t, p.write(topic, "open"))
	backup := filepath.Join(t.TempDir(), "backup")
	data := filepath.Join(t.TempDir(), "data")
	harness.ExpectOutput(t, 0, []string{"backup", "--url", "http://" + b.HTTP, "--to", backup})
	harness.ExpectOutput(t, 0, []string{"restore", "--data", data, "--from", backup})

	restored := harness.StartAlone(t, "--data", data) // a restored node is the only member of its cluster
	wantCommitted(t, restored.Addresses, topic, "committed")
	p.rawConn = dialRaw(t, restored.Kafka)
	wantError(t, "commit after the restore", p.end(true), kerr.ProducerFenced)

	before := p.producer
	must(t, p.init(1000))
	if p.producer == before {
		t.Errorf("the producer kept the ID %d, of which partitions may know later epochs", before)
	}
}

// A producer answers any other error with an abort, which is fatal while no transaction is open.
func TestStepThatCannotOpenATransactionGetsARetriableError(t *testing.T) {
	t.Parallel()
	b := harness.Start(t)
	p, topic := startProducer(t, b.Addresses)

	b.API().Must(t, "PUT", "quotas", `{"vhost":"/","limits":{"max-memory":0}}`)
	wantError(t, "AddPartitionsToTxn", p.add(topic), kerr.CoordinatorNotAvailable)
	added := p.request(p.addGroupRequest(topic)).(*kmsg.AddOffsetsToTxnResponse)
	wantError(t, "AddOffsetsToTxn", kerr.ErrorForCode(added.ErrorCode), kerr.CoordinatorNotAvailable)
	wantError(t, "TxnOffsetCommit", p.commitOffset(p.offsetRequest(topic, topic, 1)), kerr.CoordinatorNotAvailable)
	wantError(t, "Produce", p.write(topic, "refused"), kerr.NotEnoughReplicas)

	b.API().Must(t, "PUT", "quotas", `{"vhost":"/","limits":{"max-memory":null}}`)
	p.rawConn = dialRaw(t, b.Kafka) // the refused Produce has ended the connection
	must(t, p.write(topic, "retried"))
	must(t, p.end(true))
	wantCommitted(t, b.Addresses, topic, "retried")
}

func TestTransactionalIDsAreLimitedAndExpire(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	b := harness.Start(t, "--kafka-transactional-id-expiry=2s", "--kafka-max-transaction-timeout=1h")
	p, topic := startProducer(t, b.Addresses)

	must(t, p.init(3_600_000))
	must(t, p.write(topic, "open"))
	second := newProducer(t, b.Addresses, "second")
	b.API().Must(t, "PUT", "quotas", `{"vhost":"/","limits":{"max-memory":0}}`)
	wantError(t, "an ID beyond the limit", second.init(1000), kerr.TransactionalIDAuthorizationFailed)

	must(t, p.end(true))
	b.API().Must(t, "PUT", "quotas", `{"vhost":"/","limits":{"max-memory":null}}`)
	wait.Equal(wait.Within(t, longTimeout), "the unused ID expires", "", func() string { return p.state() })
	wantError(t, "Produce with an expired ID", p.write(topic, "late"), kerr.InvalidProducerIDMapping)
	must(t, second.init(1000))
}

// producerOfNewUser returns a producer of a new management user who may write the matching names.
func producerOfNewUser(t *testing.T, id, write string) (p *rawProducer, user string) {
	t.Helper()
	user = harness.Name("user")
	shared.API().Must(t, "PUT", "users/"+user, `{"password":"guest","tags":"management"}`)
	shared.API().Must(t, "PUT", "permissions/%2F/"+user, fmt.Sprintf(`{"configure":".*","read":".*","write":%q}`, write))
	p = newProducer(t, shared, id)
	p.request(&kmsg.SASLHandshakeRequest{Version: 1, Mechanism: "PLAIN"})
	must(t, kerr.ErrorForCode(p.request(&kmsg.SASLAuthenticateRequest{
		SASLAuthBytes: []byte("\x00" + user + "\x00guest"),
	}).(*kmsg.SASLAuthenticateResponse).ErrorCode))
	return p, user
}

func TestProducerOfAnotherUserCanOnlyTakeATransactionalIDOver(t *testing.T) {
	t.Parallel()
	_, topic := startProducer(t, shared)
	id := harness.Name("owned")
	reader, _ := producerOfNewUser(t, id, "^$")
	wantError(t, "InitProducerId without write permission", reader.init(1000), kerr.TransactionalIDAuthorizationFailed)
	owner, _ := producerOfNewUser(t, id, ".*")
	must(t, owner.init(600_000))
	must(t, owner.write(topic, "one"))

	other, _ := producerOfNewUser(t, id, ".*")
	other.producer, other.epoch = owner.producer, owner.epoch
	wantError(t, "Produce of another user", other.write(topic, "forged"), kerr.InvalidProducerEpoch)
	wantError(t, "EndTxn of another user", other.end(false), kerr.ProducerFenced)

	plain := other.produce(topic, 0, makeProducerBatch(owner.producer, owner.epoch+5, 0, 1, "forged"))
	wantError(t, "idempotent Produce with the producer ID", kerr.ErrorForCode(plain.ErrorCode), kerr.InvalidTxnState)
	other.id = harness.Name("other")
	must(t, other.init(1000))
	other.producer, other.epoch = owner.producer, owner.epoch
	wantError(t, "Produce with the producer ID under another name", other.write(topic, "forged"), kerr.InvalidProducerIDMapping)
	must(t, owner.end(true))

	must(t, owner.write(topic, "orphan"))
	successor, _ := producerOfNewUser(t, id, ".*")
	must(t, successor.init(600_000))
	wantError(t, "EndTxn of the former user", owner.end(true), kerr.ProducerFenced)
	must(t, successor.write(topic, "two"))
	must(t, successor.end(true))
	wantCommitted(t, shared, topic, "one", "two")
}

func TestAdministratorAbortsATransaction(t *testing.T) {
	t.Parallel()
	p, topic := startProducer(t, shared)

	must(t, p.write(topic, "stuck"))
	command := func(code int, want string, args ...string) {
		t.Helper()
		harness.ExpectOutput(t, code, append([]string{"transaction", "--url", "http://" + shared.HTTP}, args...), want)
	}

	command(0, topic, "list")
	command(0, "Ongoing", "describe", p.id)

	at := "transactions/%2F/" + p.id
	_, user := producerOfNewUser(t, "", ".*")
	for _, refused := range []struct {
		user, method, path string
		want               int
	}{
		{user, "GET", at, http.StatusNotFound},
		{user, "POST", at + "/abort", http.StatusUnauthorized},
		{"guest", "POST", at + "/abort?started_at=1", http.StatusBadRequest},
		{"guest", "POST", at + "-missing/abort", http.StatusNotFound},
	} {
		if got, _ := shared.API().As(refused.user, "guest").Call(t, refused.method, refused.path, nil); got != refused.want {
			t.Errorf("%s %s as %s: got %d, want %d", refused.method, refused.path, refused.user, got, refused.want)
		}
	}

	var shown struct{ Partitions map[string][]int32 }
	shared.API().Get(t, at, &shown)
	if !slices.Equal(shown.Partitions[topic], []int32{0}) {
		t.Errorf("partitions of the transaction = %v, want 0 of %s", shown.Partitions, topic)
	}

	var waiting struct {
		Open struct {
			ID string `json:"transactional_id"`
		} `json:"open_transaction"`
	}

	shared.API().Get(t, "topics/%2F/"+topic, &waiting)
	if waiting.Open.ID != p.id {
		t.Errorf("the topic waits for %q, want %q", waiting.Open.ID, p.id)
	}

	command(0, "", "abort", p.id)
	command(1, "already been committed or aborted", "abort", p.id)
	wantError(t, "Produce after the abort", p.write(topic, "rest"), kerr.InvalidProducerEpoch)
	wantError(t, "commit after the abort", p.end(true), kerr.ProducerFenced)
	wantCommitted(t, shared, topic)
}

// KIP-664 and KIP-1152.
func TestListTransactionsFiltersByStateAndPattern(t *testing.T) {
	t.Parallel()
	open, topic := startProducer(t, shared)
	must(t, open.add(topic))
	must(t, newProducer(t, shared, topic+"-idle").init(600_000))
	client := shared.DialKafka(t) // only the coordinator lists a transaction, so the client asks every broker
	list := func(pattern string) (*kmsg.ListTransactionsResponse, error) {
		req := &kmsg.ListTransactionsRequest{
			StateFilters:           []string{"Ongoing", "Misspelled"},
			DurationFilterMillis:   -1,
			TransactionalIDPattern: &pattern,
		}
		resp, err := req.RequestWith(limited(t), client)
		if err != nil {
			return nil, err
		}
		return resp, kerr.ErrorForCode(resp.ErrorCode)
	}

	got, err := list(topic + "(-idle)?")
	must(t, err)

	if len(got.TransactionStates) != 1 || got.TransactionStates[0].TransactionalID != topic {
		t.Errorf("transactions: got %+v, want only %s", got.TransactionStates, topic)
	}
	if want := []string{"Misspelled"}; !slices.Equal(got.UnknownStateFilters, want) {
		t.Errorf("unknown states: got %q, want %q", got.UnknownStateFilters, want)
	}
	_, err = list("(")
	wantError(t, "an invalid pattern", err, kerr.InvalidRegularExpression)
	must(t, open.end(false))
}

func TestTransactionRefusesOffsetsThatCannotBeStored(t *testing.T) {
	t.Parallel()
	p, topic := startProducer(t, shared)
	noTopic := p.offsetRequest(topic, topic+"-missing", 1)
	noPartition := p.offsetRequest(topic, topic, 1)
	noPartition.Topics[0].Partitions[0].Partition = 1
	tooLarge := p.offsetRequest(topic, topic, 1)
	tooLarge.Topics[0].Partitions[0].Metadata = new(string(make([]byte, 4097)))

	wantError(t, "a missing topic", p.commitOffset(noTopic), kerr.UnknownTopicOrPartition)
	wantError(t, "a missing partition", p.commitOffset(noPartition), kerr.UnknownTopicOrPartition)
	wantError(t, "large metadata", p.commitOffset(tooLarge), kerr.OffsetMetadataTooLarge)
}
