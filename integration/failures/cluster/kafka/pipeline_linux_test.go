package kafka

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	mathrand "math/rand/v2"
	"os"
	"os/signal"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	mqtt "github.com/eclipse/paho.mqtt.golang"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/codebase/mutants"
	"github.com/trivium-mq/trivium/integration/failures/cluster/clustertest"
	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// A pipeline's workers copy each record of the topic input to both outputs, exactly once, while
// nodes and workers are killed and paused. The outputs are queues in different data groups.

var pipelineOutputs = []string{"output-a", "output-b"}

const workerVariable = "PIPELINE_WORKER" // the arguments of TestPipelineWorker

// A workerCommand returns the command line and environment of a worker.
type workerCommand func(brokers, id string) (argv, env []string)

func franzWorker(brokers, id string) (argv, env []string) {
	self, _ := os.Executable() // a failure shows when the command starts
	return []string{self, "-test.run=^TestPipelineWorker$"}, []string{workerVariable + "=" + brokers + " " + id}
}

func librdkafkaWorker(brokers, id string) (argv, env []string) {
	return []string{harness.Python, "confluent_pipeline.py", brokers, id}, nil
}

func TestPipelineWithFranzGo(t *testing.T) {
	clustertest.RequireNemeses(t)
	for _, finding := range runPipeline(t, "", franzWorker) {
		t.Error(finding)
	}
}

func TestPipelineWithLibrdkafka(t *testing.T) {
	clustertest.RequireNemeses(t)
	harness.NeedPython(t, "confluent_kafka")
	for _, finding := range runPipeline(t, "", librdkafkaWorker) {
		t.Error(finding)
	}
}

func TestPipelineDetectsMutants(t *testing.T) {
	clustertest.RequireNemeses(t)
	harness.NeedPython(t, "confluent_kafka")

	names := []string{"transaction-commits-old-epoch", "transaction-abort-commits-offsets", "transaction-never-expires"}
	wants := []string{"duplicate inputs|aborted records", "lost inputs", "still open"}
	binary := mutants.Broker(t, names...)
	for i, name := range names {
		t.Run(name, func(t *testing.T) {
			t.Setenv("SELECTED_MUTANT", name)
			findings := strings.Join(runPipeline(t, binary, librdkafkaWorker), "\n")
			if !regexp.MustCompile(wants[i]).MatchString(findings) {
				t.Errorf("the findings do not match %q", wants[i])
			}
			t.Log(findings)
		})
	}
}

// TestPipelineWorker is the process of a franz-go worker.
func TestPipelineWorker(t *testing.T) {
	brokers, id, ok := strings.Cut(os.Getenv(workerVariable), " ")
	if !ok {
		t.Skip("TestPipelineWithFranzGo runs this")
	}
	t.Fatal(runPipelineWorker(t.Context(), strings.Split(brokers, ","), id))
}

// runPipelineWorker copies records until an error occurs. It appends to each value a label that is
// unique to the transaction, and that starts with "abort" if the worker intends to abort it. A
// transaction stays open for a moment, so that most faults hit one. After SIGUSR1, the worker ends
// between the records and the offsets of its next transaction.
func runPipelineWorker(ctx context.Context, brokers []string, id string) error {
	crash := make(chan os.Signal, 1)
	signal.Notify(crash, syscall.SIGUSR1)

	s, err := kgo.NewGroupTransactSession(
		kgo.SeedBrokers(brokers...), kgo.TransactionalID(id), kgo.TransactionTimeout(8*time.Second),
		kgo.ConsumerGroup("pipeline"), kgo.ConsumeTopics("input"), kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.SessionTimeout(6*time.Second), kgo.RebalanceTimeout(10*time.Second), kgo.HeartbeatInterval(500*time.Millisecond),
		kgo.MetadataMinAge(50*time.Millisecond), kgo.FetchMaxWait(100*time.Millisecond),
		kgo.RequestTimeoutOverhead(3*time.Second),
	)
	for err == nil {
		records := s.PollRecords(ctx, 500).Records()
		if err := s.Begin(); err != nil {
			return err
		}
		commit := mathrand.Float64() > 0.15
		label := map[bool]string{true: " commit-", false: " abort-"}[commit] + rand.Text()
		var out []*kgo.Record
		for _, r := range records {
			for _, topic := range pipelineOutputs {
				out = append(out, &kgo.Record{Topic: topic, Value: []byte(string(r.Value) + label)})
			}
		}

		stored := s.ProduceSync(ctx, out...).FirstErr() == nil
		if len(crash) > 0 {
			return errors.New("ended before sending the offsets")
		}
		wakeup.Sleep(ctx, 100*time.Millisecond)
		_, err = s.End(ctx, kgo.TransactionEndTry(commit && stored))
	}
	return err
}

// pipelineWorker restarts a worker process whenever it ends.
type pipelineWorker struct {
	id      atomic.Pointer[string] // the transactional ID of the next process
	process atomic.Pointer[os.Process]
}

func (w *pipelineWorker) run(ctx context.Context, t *testing.T, brokers string, command workerCommand) {
	for ; ctx.Err() == nil; wakeup.Sleep(ctx, 200*time.Millisecond) {
		id := *w.id.Load()
		argv, env := command(brokers, id)
		cmd := harness.ClientCommand(ctx, t, argv...)
		cmd.Env = append(os.Environ(), env...)
		var output strings.Builder
		cmd.Stdout, cmd.Stderr = &output, &output
		if err := cmd.Start(); err != nil {
			return // the test has ended, or it will find that nothing was copied
		}
		w.process.Store(cmd.Process)
		err := cmd.Wait()
		t.Logf("%s ended: %v: %q", id, err, output.String()[max(output.Len()-200, 0):])
	}
}

func (w *pipelineWorker) signal(sig syscall.Signal) {
	if p := w.process.Load(); p != nil {
		_ = p.Signal(sig) // it may have just ended
	}
}

// pipelineReader counts the values that one protocol delivers from one output.
type pipelineReader struct {
	name string

	mu     sync.Mutex
	values map[string]int
}

func (r *pipelineReader) add(value []byte) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.values[string(value)]++
}

func (r *pipelineReader) has(value string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.values[value] > 0
}

type pipeline struct {
	*clustertest.Fixture
	ctx     context.Context
	running sync.WaitGroup
	brokers []string
	client  *kgo.Client
	workers [3]pipelineWorker
	readers []*pipelineReader // for each output: Kafka, AMQP, MQTT
	inputs  int
}

// runPipeline returns the violations that the readers observe. An empty binary is the default one.
func runPipeline(t *testing.T, binary string, command workerCommand) (findings []string) {
	p := &pipeline{Fixture: clustertest.NewIdleCluster(t, harness.ClusterConfig{Nodes: 3, Guest: true, Binary: binary})}
	ctx, cancel := context.WithCancel(t.Context())
	p.ctx = ctx
	defer p.running.Wait()
	defer cancel()

	for _, n := range p.Cluster.Nodes {
		p.brokers = append(p.brokers, n.Kafka)
	}
	p.client = p.dial()
	_, err := kadm.NewClient(p.client).CreateTopic(ctx, 6, -1, map[string]*string{"placement": new("spread")}, "input")
	harness.Must(t, err)
	_, ch := p.Cluster.Nodes[0].DialAMQP(t)

	for _, topic := range pipelineOutputs {
		harness.Declare(t, ch, topic)
		p.readKafka(topic)
		p.readAMQP(topic)
		p.readMQTT(topic)
	}

	if a, b := p.QueueGroup(pipelineOutputs[0]), p.QueueGroup(pipelineOutputs[1]); a == b {
		t.Fatalf("both outputs are in data group %d", a)
	}

	for i := range p.workers {
		p.workers[i].id.Store(new(fmt.Sprint("worker-", i)))
		p.running.Go(func() { p.workers[i].run(ctx, t, strings.Join(p.brokers, ","), command) })
	}

	feeding, stopFeeding := context.WithCancel(ctx)
	defer stopFeeding()
	var feeder sync.WaitGroup
	feeder.Go(func() { p.feed(feeding) })
	p.injectFaults()
	stopFeeding()
	feeder.Wait()
	harness.Must(t, p.client.Flush(ctx))
	findings = p.awaitOutput()
	cancel()
	p.running.Wait()
	return append(findings, p.check(len(findings) == 0)...)
}

func (p *pipeline) dial(opts ...kgo.Opt) *kgo.Client {
	return p.Cluster.Nodes[0].DialKafka(p.T, append(opts, kgo.SeedBrokers(p.brokers...), kgo.RequestTimeoutOverhead(3*time.Second))...)
}

// feed produces the numbers from 0.
func (p *pipeline) feed(ctx context.Context) {
	for ; ctx.Err() == nil; wakeup.Sleep(ctx, 10*time.Millisecond) {
		value := []byte(strconv.Itoa(p.inputs))
		p.inputs++
		p.client.Produce(p.ctx, &kgo.Record{Topic: "input", Key: value, Value: value}, func(_ *kgo.Record, err error) {
			p.Must(err, "produce input")
		})
	}
}

func (p *pipeline) newReader(protocol, topic string) *pipelineReader {
	r := &pipelineReader{name: topic + " over " + protocol, values: make(map[string]int)}
	p.readers = append(p.readers, r)
	return r
}

func (p *pipeline) readKafka(topic string) {
	r := p.newReader("Kafka", topic)
	cl := p.dial(kgo.ConsumeTopics(topic), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	p.running.Go(func() {
		for p.ctx.Err() == nil {
			cl.PollFetches(p.ctx).EachRecord(func(record *kgo.Record) { r.add(record.Value) })
		}
	})
}

// reconnect runs a session at one node after another, until the pipeline ends.
func (p *pipeline) reconnect(session func(harness.Addresses)) {
	p.running.Go(func() {
		for i := 0; p.ctx.Err() == nil; i++ {
			session(p.Cluster.Nodes[i%len(p.Cluster.Nodes)].Addresses)
			wakeup.Sleep(p.ctx, 200*time.Millisecond)
		}
	})
}

func (p *pipeline) readAMQP(queue string) {
	r := p.newReader("AMQP", queue)
	p.reconnect(func(at harness.Addresses) {
		_, ch, socket, err := at.OpenAMQP()
		if err != nil {
			return
		}
		defer socket.Close()
		defer context.AfterFunc(p.ctx, func() { _ = socket.Close() })()
		deliveries, err := ch.Consume(queue, "", false, false, false, false, nil)
		if err != nil {
			return
		}
		for d := range deliveries {
			r.add(d.Body)
			_ = d.Ack(false) // a failure ends the deliveries
		}
	})
}

// readMQTT reads with a persistent session.
func (p *pipeline) readMQTT(topic string) {
	r := p.newReader("MQTT", topic)
	options := func(o *mqtt.ClientOptions) {
		o.SetCleanSession(false).SetDefaultPublishHandler(func(_ mqtt.Client, m mqtt.Message) { r.add(m.Payload()) })
	}
	first := p.Cluster.Nodes[0].DialMQTT(p.T, topic, options)
	harness.WaitToken(p.T, first.Subscribe(topic, 1, nil))
	first.Disconnect(100)
	p.reconnect(func(at harness.Addresses) {
		c, _, err := at.OpenMQTT(topic, options)
		if err != nil {
			return
		}
		defer c.Disconnect(0)
		for c.IsConnectionOpen() && p.ctx.Err() == nil {
			wakeup.Sleep(p.ctx, 100*time.Millisecond)
		}
	})
}

// transactions returns the IDs with an unfinished transaction.
func (p *pipeline) transactions() (ids []string, err error) {
	var list []struct {
		ID string `json:"transactional_id"`
	}
	err = p.Cluster.Nodes[0].Get("/api/transactions", &list)
	for _, t := range list {
		ids = append(ids, t.ID)
	}
	return ids, err
}

// stopInTransaction pauses a worker while it has an open transaction.
func (p *pipeline) stopInTransaction(w *pipelineWorker) {
	id := *w.id.Load()
	for deadline := time.Now().Add(clustertest.RecoveryTimeout); time.Now().Before(deadline); p.Hold(70 * time.Millisecond) {
		w.signal(syscall.SIGSTOP)
		p.Hold(100 * time.Millisecond) // for its last request
		if ids, _ := p.transactions(); slices.Contains(ids, id) {
			return
		}
		w.signal(syscall.SIGCONT)
	}
	p.T.Logf("%s began no transaction", id)
}

// crashBeforeOffsets makes a worker leave a transaction that has records but no offsets. A wrong commit of that
// transaction always gives duplicates, while one at a random moment may give a valid result.
func (p *pipeline) crashBeforeOffsets(w *pipelineWorker) {
	p.stopInTransaction(w) // the worker has started, so it handles the signal
	crashing := w.process.Load()
	w.signal(syscall.SIGUSR1)
	w.signal(syscall.SIGCONT)

	wait.For(
		wait.Within(p.T, clustertest.RecoveryTimeout),
		"the worker has restarted",
		func() bool { return w.process.Load() != crashing },
	)
}

func (p *pipeline) injectFaults() {
	kill := func(n *harness.Node) {
		n.Kill()
		p.Hold(2 * time.Second)
		p.Must(n.Run(), "restart node %d", n.ID)
	}

	freeze := func(n *harness.Node) {
		p.Must(n.Pause(), "pause node %d", n.ID)
		p.Hold(3 * time.Second)
		p.Must(n.Continue(), "resume node %d", n.ID)
	}

	outputLeader := func(i int) *harness.Node { return p.GroupLeader(p.QueueGroup(pipelineOutputs[i])) }
	for _, fault := range []func(){
		func() { p.crashBeforeOffsets(&p.workers[2]) },
		func() { // its successor fences it
			p.stopInTransaction(&p.workers[0])
			p.workers[0].signal(syscall.SIGKILL)
		},
		func() { kill(p.Leader()) },
		func() { // it loses its partitions, and its transaction times out
			p.stopInTransaction(&p.workers[1])
			p.Hold(7 * time.Second)
			p.workers[1].signal(syscall.SIGCONT)
		},
		func() { freeze(p.Leader()) },
		func() { kill(outputLeader(0)) },
		func() { freeze(outputLeader(1)) },
		func() { // only the timeout, at a new coordinator, ends its transaction
			p.stopInTransaction(&p.workers[2])
			p.workers[2].id.Store(new("replacement"))
			p.workers[2].signal(syscall.SIGKILL)
			kill(p.Leader())
		},
	} {
		p.Hold(2 * time.Second)
		fault()
		p.WaitHealthy()
	}
}

// awaitOutput waits until the workers have committed all input and every reader has caught up.
func (p *pipeline) awaitOutput() (findings []string) {
	var committed int64
	await := func(done func() bool) bool {
		progress := committed
		for since := time.Now(); !done(); p.Hold(200 * time.Millisecond) {
			if committed > progress {
				progress = committed
				since = time.Now()
			}
			if time.Since(since) > clustertest.RecoveryTimeout {
				return false
			}
		}
		return true
	}

	var open []string
	if !await(func() bool {
		offsets, _ := kadm.NewClient(p.client).FetchOffsets(p.ctx, "pipeline")
		committed = 0
		offsets.Each(func(o kadm.OffsetResponse) { committed += max(o.At, 0) })
		var err error
		open, err = p.transactions()
		return committed == int64(p.inputs) && err == nil && len(open) == 0
	}) {
		findings = append(findings, fmt.Sprintf("%d of %d inputs are committed", committed, p.inputs))
		if len(open) > 0 {
			return append(findings, fmt.Sprintf("transactions are still open: %v", open))
		}
	}

	for _, topic := range pipelineOutputs {
		p.Must(p.client.ProduceSync(p.ctx, &kgo.Record{Topic: topic, Value: []byte("end")}).FirstErr(), "produce the end")
	}
	for _, r := range p.readers {
		if !await(func() bool { return r.has("end") }) {
			findings = append(findings, r.name+" did not reach the end")
		}
	}
	return findings
}

// check compares what the readers got. AMQP and MQTT may deliver a message again after a failure.
// Inputs count as lost only if the output is complete.
func (p *pipeline) check(complete bool) (findings []string) {
	report := func(what string, values []string) {
		if len(values) > 0 {
			findings = append(findings, fmt.Sprintf("%s: %d, such as %q", what, len(values), values[:min(len(values), 3)]))
		}
	}

	reference := p.readers[0]
	transactions := make(map[string]bool)
	for _, r := range p.readers {
		var aborted, unmatched, duplicate, lost []string
		copies := make(map[string]int)
		delete(r.values, "end")
		for value, n := range r.values {
			input, label, _ := strings.Cut(value, " ")
			transactions[label] = true
			if !strings.HasSuffix(r.name, "Kafka") {
				n = 1
			}
			copies[input] += n
			if strings.HasPrefix(label, "abort") {
				aborted = append(aborted, value)
			}
			if reference.values[value] == 0 {
				unmatched = append(unmatched, value)
			}
		}

		for i := range p.inputs {
			if input := strconv.Itoa(i); copies[input] == 0 && complete {
				lost = append(lost, input)
			} else if copies[input] > 1 {
				duplicate = append(duplicate, input)
			}
		}

		report(r.name+": aborted records", aborted)
		report(r.name+": records of partial or uncommitted transactions, which "+reference.name+" lacks", unmatched)
		report(r.name+": duplicate inputs", duplicate)
		report(r.name+": lost inputs", lost)
	}

	p.T.Logf("%d inputs in %d transactions", p.inputs, len(transactions))
	return findings
}
