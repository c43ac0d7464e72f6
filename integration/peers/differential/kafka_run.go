package differential

import (
	"encoding/binary"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

const (
	kafkaSteps      = 40
	kafkaPartitions = 2
	kafkaTimeout    = 2 * time.Minute
)

// kafkaSequences holds the kinds of sequence. A seed selects one. The careless kind has the most choices, and so the most seeds.
var kafkaSequences = []struct {
	name string
	run  func(*kafkaRun)
}{
	{"log", (*kafkaRun).logSequence},
	{"transactions", (*kafkaRun).transactionSequence},
	{"classic", (*kafkaRun).classicSequence},
	{"consumer", (*kafkaRun).consumerSequence},
	{"share", (*kafkaRun).shareSequence},
	{"compaction", (*kafkaRun).compactionSequence},
	{"admin", (*kafkaRun).adminSequence},
	{"careless", (*kafkaRun).carelessSequence},
	{"careless", (*kafkaRun).carelessSequence},
	{"careless", (*kafkaRun).carelessSequence},
}

// kafkaRun is one run of a sequence against one broker. Its choices depend only on the seed and on
// the results in its trace, so two runs make the same requests up to their first difference.
type kafkaRun struct {
	*kafkaConn
	rand    *rand.Rand
	address string
	name    string // of the topic, and the prefix of all other names
	group   string
	topicID [16]byte
	start   int64 // record timestamps count from it
	ends    [kafkaPartitions]int64
	changes int // see awaitMetadata
	trace   []string
}

func newKafkaRun(t testing.TB, address string, seed uint64) *kafkaRun {
	name := fmt.Sprintf("diff-%016x", rand.Uint64())
	return &kafkaRun{
		kafkaConn: dialKafka(t, address),
		rand:      rand.New(rand.NewPCG(seed, 0)),
		address:   address,
		name:      name,
		group:     name + "-group",
		start:     time.Now().UnixMilli() - 60_000,
	}
}

// note adds a step with its result to the trace.
func (r *kafkaRun) note(format string, args ...any) {
	r.trace = append(r.trace, strings.ReplaceAll(fmt.Sprintf(format, args...), r.name, "T"))
}

// steps runs kafkaSteps randomly chosen functions.
func (r *kafkaRun) steps(choices ...func()) {
	for range kafkaSteps {
		oneOf(r, choices...)()
	}
}

func oneOf[T any](r *kafkaRun, choices ...T) T { return choices[r.rand.IntN(len(choices))] }

func (r *kafkaRun) rarely() bool { return r.rand.IntN(8) == 0 }

func (r *kafkaRun) partition() int32 { return r.rand.Int32N(kafkaPartitions) }

// anyPartition rarely returns a partition that does not exist.
func (r *kafkaRun) anyPartition() int32 {
	if r.rarely() {
		return kafkaPartitions
	}
	return r.partition()
}

// await waits for something that a broker does after it has answered.
func (r *kafkaRun) await(what string, done func() bool) {
	for deadline := time.Now().Add(kafkaTimeout / 4); !done(); time.Sleep(20 * time.Millisecond) {
		if time.Now().After(deadline) {
			r.t.Fatalf("%s: timed out waiting until %s, after:\n%s", r.address, what, strings.Join(r.trace, "\n"))
		}
	}
}

// retry repeats a request while its error code says that the coordinator is busy, and returns the
// name of the last code.
func (r *kafkaRun) retry(request func() int16) string {
	busy := []int16{
		kerr.CoordinatorLoadInProgress.Code,
		kerr.CoordinatorNotAvailable.Code,
		kerr.NotCoordinator.Code,
		kerr.ConcurrentTransactions.Code,
	}
	var code int16
	r.await("the coordinator answers", func() bool {
		code = request()
		return !slices.Contains(busy, code)
	})
	return codeName(code)
}

const noError = "OK"

func codeName(code int16) string {
	if code == 0 {
		return noError
	}
	return kerr.TypedErrorForCode(code).Message
}

// firstDifference returns an error that shows the steps up to the first one with different results.
func firstDifference(trivium, kafka []string) error {
	trivium = append(trivium, "the end")
	for i, want := range append(kafka, "the end") {
		if trivium[i] != want {
			return fmt.Errorf("step %d differs\nTrivium: %s\n  Kafka: %s\nearlier steps:\n%s",
				i, trivium[i], want, strings.Join(kafka[:i], "\n"))
		}
	}
	return nil
}

// kafkaConn sends requests in exactly the version that they name.
type kafkaConn struct {
	t    testing.TB
	conn net.Conn
}

func dialKafka(t testing.TB, address string) *kafkaConn {
	conn, err := net.Dial("tcp", address)
	harness.Must(t, err)
	t.Cleanup(func() { _ = conn.Close() })
	return &kafkaConn{t, conn}
}

func (c *kafkaConn) send(req kmsg.Request) {
	harness.Must(c.t, c.conn.SetDeadline(time.Now().Add(kafkaTimeout)))
	_, err := c.conn.Write(kmsg.NewRequestFormatter(kmsg.FormatterClientID("differential")).AppendRequest(nil, req, 1))
	harness.Must(c.t, err)
}

// receive reads the response to req.
func (c *kafkaConn) receive(req kmsg.Request) kmsg.Response {
	var size [4]byte
	if _, err := io.ReadFull(c.conn, size[:]); err != nil {
		c.t.Fatalf("read the %s response from %s: %v", kmsg.NameForKey(req.Key()), c.conn.RemoteAddr(), err)
	}
	r := kbin.Reader{Src: make([]byte, binary.BigEndian.Uint32(size[:]))}
	_, err := io.ReadFull(c.conn, r.Src)
	harness.Must(c.t, err)
	r.Int32() // correlation ID
	resp := req.ResponseKind()
	if resp.IsFlexible() {
		kmsg.SkipTags(&r)
	}
	harness.Must(c.t, resp.ReadFrom(r.Src))
	return resp
}

func (c *kafkaConn) request(req kmsg.Request) kmsg.Response {
	c.send(req)
	return c.receive(req)
}
