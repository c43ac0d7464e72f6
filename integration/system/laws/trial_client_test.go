package laws

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

// A job is a message of a trial, with what its client has seen of it.
type job struct {
	id       string
	number   int  // in the order of the publishes
	isMoved  bool // it was published to the source
	failures int  // that the worker has caused

	isAcked bool
	isDead  bool // the dead-letter queue has delivered it
	isSpent bool // it may be gone: the client has given it up, or has agreed to its loss
}

func (j *job) key() string { return fmt.Sprint("customer", j.number%trialKeys) }

// A trialRun takes a queue through its trial. One goroutine uses it. After the first error, its methods do nothing.
type trialRun struct {
	trial
	t             *testing.T
	cluster       *harness.Cluster
	random        *rand.Rand
	awaitFailover func()

	err   error  // a *violation or errInconclusive
	terms string // of the data groups, since the last intended election

	sockets   []net.Conn
	publisher *amqp.Channel
	returns   chan amqp.Return
	jobs      []*job
	acked     []*job // in the order of their first acknowledgements, since the last rewind
}

func newTrialRun(t *testing.T, drawn trial, cluster *harness.Cluster, awaitFailover func()) *trialRun {
	random := rand.New(rand.NewPCG(drawn.choices, 0))
	return &trialRun{trial: drawn, t: t, cluster: cluster, random: random, awaitFailover: awaitFailover}
}

func (r *trialRun) at() *harness.Node { return r.cluster.Nodes[r.node%len(r.cluster.Nodes)] }

// fail records a broken law. An overloaded cluster can hold an election at any time, which repeats messages and resets
// what the leader has in memory. Only the laws about order and losses hold through that.
func (r *trialRun) fail(l law, kind, format string, args ...any) {
	if r.err != nil {
		return
	}

	found := broken(l, kind, format, args...)
	r.err = found
	if l != ordering && l != accounting && len(r.cluster.Nodes) > 1 && r.terms != r.currentTerms() {
		r.err = fmt.Errorf("%w after an election: %s", errInconclusive, found.Error())
	}
}

func (r *trialRun) currentTerms() (terms string) {
	status, _ := r.at().Status() // a node that does not answer has no terms
	for _, g := range status.Groups {
		terms += fmt.Sprintln(g.Group, g.Term)
	}
	return terms
}

// check records the error of a request, and reports whether the trial goes on.
func (r *trialRun) check(err error) bool {
	if err != nil {
		r.fail(progress, "a client gets an error", "%v", err)
	}
	return r.err == nil
}

// await polls until try returns nil. If patience ends first, a law is broken.
func (r *trialRun) await(l law, kind string, try func() error) {
	deadline := time.Now().Add(*patience)
	for pause := 5 * time.Millisecond; r.err == nil; pause = min(2*pause, 200*time.Millisecond) {
		isLast := time.Now().After(deadline)
		err := try()
		if err == nil {
			return
		}
		if isLast {
			r.fail(l, kind, "%v", err)
		}
		<-time.After(pause)
	}
}

// request calls the API, and decodes the response into out unless that is nil.
func (r *trialRun) request(method, path string, body, out any) {
	if r.err != nil {
		return
	}
	response, err := r.at().API().Try(method, path, body)
	if r.check(err) && out != nil {
		r.check(json.Unmarshal([]byte(response), out))
	}
}

func (r *trialRun) path(queue string) string { return "queues/%2F/" + queue }

func (r *trialRun) backlog(queue string) (b backlog) {
	r.request(http.MethodGet, r.path(queue), nil, &b)
	b.Ready += b.Delayed
	return b
}

func (r *trialRun) awaitSize(queue string, want int) {
	r.await(progress, "a queue has the wrong size", func() error {
		if b := r.backlog(queue); b.size() != want {
			return fmt.Errorf("got %v, want %d messages", b, want)
		}
		return nil
	})
}

// dial returns a channel of a new connection, or nil.
func (r *trialRun) dial() (*amqp.Connection, *amqp.Channel) {
	if r.err != nil {
		return nil, nil
	}
	conn, ch, socket, err := r.at().OpenAMQP()
	if !r.check(err) {
		return nil, nil
	}
	r.sockets = append(r.sockets, socket)
	return conn, ch
}

// connect drops all connections, and opens the publisher.
func (r *trialRun) connect() {
	r.disconnect()
	r.terms = r.currentTerms()
	_, r.publisher = r.dial()
	if r.publisher != nil {
		r.returns = r.publisher.NotifyReturn(make(chan amqp.Return, trialLimit))
		r.check(r.publisher.Confirm(false))
	}
}

func (r *trialRun) disconnect() {
	for _, socket := range r.sockets {
		_ = socket.Close() // it may be closed already
	}
	r.sockets = nil
}

func (r *trialRun) declare(queue string, s settings) {
	arguments := amqp.Table{}
	for name, value := range s {
		arguments["x-"+name] = value
	}
	if r.err == nil {
		_, err := r.publisher.QueueDeclare(queue, true, false, false, false, arguments)
		r.check(err)
	}
}

// newJob adds a job, and returns it as a message.
func (r *trialRun) newJob(queue string) (*job, amqp.Publishing) {
	j := &job{number: len(r.jobs), isMoved: queue != r.queue}
	j.id = fmt.Sprintf("job %-*d", jobBytes-len("job "), j.number)
	r.jobs = append(r.jobs, j)

	m := amqp.Publishing{
		Body:         []byte(j.id),
		DeliveryMode: amqp.Persistent,
		Headers:      amqp.Table{"x-kafka-key": j.key(), "customer": j.key()},
	}
	if r.hasPriorities {
		m.Priority = oneOf[uint8](r.random, 1, 5)
	}
	return j, m
}

// publish sends new jobs, for which the queue must have room. edit may be nil.
func (r *trialRun) publish(queue string, count int, edit func(*amqp.Publishing)) []*job {
	ctx, cancel := context.WithTimeout(r.t.Context(), *patience)
	defer cancel()

	first := len(r.jobs)
	var confirms []*amqp.DeferredConfirmation
	for i := 0; i < count && r.err == nil; i++ {
		_, m := r.newJob(queue)
		if edit != nil {
			edit(&m)
		}
		confirm, err := r.publisher.PublishWithDeferredConfirm("", queue, false, false, m)
		if r.check(err) {
			confirms = append(confirms, confirm)
		}
	}

	for i, confirm := range confirms {
		if isAcked, err := confirm.WaitContext(ctx); r.check(err) && !isAcked {
			r.fail(noInnocentLoss, "a publish is refused", "%s has refused job %d, although its publishers have not filled it",
				queue, first+i)
		}
	}
	return r.jobs[first:len(r.jobs):len(r.jobs)]
}

// A trialWorker is a consumer with a connection of its own.
type trialWorker struct {
	r          *trialRun
	conn       *amqp.Connection
	channel    *amqp.Channel
	deliveries <-chan amqp.Delivery
}

// A task is the delivery of a job.
type task struct {
	*job
	delivery amqp.Delivery
}

const trialConsumerTag = "worker"

func (r *trialRun) consume(queue string, prefetch int) *trialWorker {
	w := &trialWorker{r: r}
	w.conn, w.channel = r.dial()
	if r.err == nil && r.check(w.channel.Qos(prefetch, 0, false)) {
		var err error
		w.deliveries, err = w.channel.Consume(queue, trialConsumerTag, false, false, false, false, nil)
		r.check(err)
	}
	return w
}

// poll returns the next delivery, if one comes in time.
func (w *trialWorker) poll(wait time.Duration) (task, bool) {
	if w.r.err != nil {
		return task{}, false
	}

	select {
	case d, isOpen := <-w.deliveries:
		var number int
		_, err := fmt.Sscanf(string(d.Body), "job %d", &number)
		switch {
		case !isOpen:
			w.r.check(errors.New("the consumer has ended"))
		case err != nil || number >= len(w.r.jobs):
			w.r.fail(accounting, "an unknown message arrives", "got %q", d.Body)
		default:
			return task{w.r.jobs[number], d}, true
		}
	case <-time.After(wait):
	}
	return task{}, false
}

// next returns a delivery that a law demands.
func (w *trialWorker) next(l law, why string) (task, bool) {
	t, ok := w.poll(*patience)
	if !ok && w.r.err == nil {
		w.r.fail(l, "a worker gets no job", "%s; got %v", why, w.r.backlog(w.r.queue))
	}
	return t, ok
}

// cancel ends the deliveries. The worker keeps those that it holds.
func (w *trialWorker) cancel() {
	if w.r.err == nil {
		w.r.check(w.channel.Cancel(trialConsumerTag, false))
	}
}

func (w *trialWorker) close() {
	if w.r.err == nil {
		w.r.check(w.conn.Close())
	}
}

func (r *trialRun) ack(t task) {
	if !t.isAcked {
		t.isAcked = true
		r.acked = append(r.acked, t.job)
	}
	r.check(t.delivery.Ack(false))
}

// requeue fails a job in the way that the queue's retry delay applies to.
func (r *trialRun) requeue(t task) {
	t.failures++
	if r.has("delivery-limit") && !r.has("dead-letter-exchange") && t.failures >= setLimit { // a crash may add one
		t.isSpent = true
	}

	if r.settings["delayed-retry-type"] == "returned" && r.delaysLast() {
		r.check(t.delivery.Nack(false, true))
	} else {
		r.check(t.delivery.Reject(true))
	}
}

func (r *trialRun) reject(t task) {
	t.isSpent = !r.has("dead-letter-exchange")
	r.check(t.delivery.Reject(false))
}

// drain acknowledges all jobs, and takes all dead letters, until isFed and both queues are empty. isFed may be nil.
func (r *trialRun) drain(w *trialWorker, isFed func() bool) {
	const pause = 20 * time.Millisecond
	letters := &trialWorker{r: r}
	if r.has("dead-letter-exchange") {
		letters = r.consume(r.deadLetters(), trialLimit)
		defer letters.close()
	}

	for deadline := time.Now().Add(*patience); r.err == nil; {
		if t, ok := w.poll(pause); ok {
			r.ack(t)
			deadline = time.Now().Add(*patience)
			continue
		}
		if t, ok := letters.poll(time.Millisecond); ok {
			r.takeDeadLetter(t)
			deadline = time.Now().Add(*patience)
			continue
		}

		// These are asked in the direction in which jobs flow.
		isEmpty := (isFed == nil || isFed()) && r.backlog(r.queue).size() == 0
		if isEmpty && (letters.conn == nil || r.backlog(r.deadLetters()).size() == 0) {
			return
		}
		if time.Now().After(deadline) {
			r.fail(progress, "a healthy worker cannot empty a queue", "got %v", r.backlog(r.queue))
		}
		if t, ok := w.poll(5 * pause); ok { // a job is delayed, or a transfer waits
			r.ack(t)
		}
	}
}

func (r *trialRun) takeDeadLetter(t task) {
	t.isDead = true
	if t.delivery.Headers["x-first-death-reason"] == "maxlen" && !t.isSpent {
		r.fail(noInnocentLoss, "a length limit sheds a job", "%s is a dead letter, although no publisher has filled its queue", t)
	}
	r.check(t.delivery.Ack(false))
}

func (j *job) String() string { return strings.TrimSpace(j.id) }
