package laws

import (
	"context"
	"fmt"
	"math/bits"
	"net/http"
	"slices"
	"strconv"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	// trialJobs is the usual number of jobs of a trial, which is less than half of its length limit.
	trialJobs = 2 * trialKeys
	// targetRoom is the length limit of a dead-letter queue that becomes full.
	targetRoom = 3
)

// perform runs the trial, and leaves its outcome in r.err.
func (r *trialRun) perform() {
	defer r.disconnect()
	r.connect()
	r.declareQueues()

	switch r.event {
	case workerOutage:
		r.tryOutage()
	case fullTarget:
		r.tryFullTarget()
	case moveIn:
		r.tryMove()
	case discarding:
		r.tryDiscarding()
	case rewinding:
		r.tryRewind()
	case failover:
		r.tryFailover()
	}
}

func (r *trialRun) declareQueues() {
	if dead := r.deadLetters(); r.has("dead-letter-exchange") {
		var limit settings
		if r.event == fullTarget || r.event == discarding {
			limit = settings{"max-length": targetRoom, "overflow": "reject-publish"}
		}
		r.declare(dead, limit)
		if r.err == nil && r.check(r.publisher.ExchangeDeclare(dead, "fanout", true, false, false, false, nil)) {
			r.check(r.publisher.QueueBind(dead, "", dead, false, nil))
		}
	}
	r.declare(r.queue, merge(r.settings, settings{"queue-type": r.queueType}))
}

// conclude empties the queue, and checks the laws that hold in every trial. isFed is as for drain.
func (r *trialRun) conclude(w *trialWorker, isFed func() bool) {
	r.drain(w, isFed)
	r.checkJobs()
	r.checkAckOrder()

	r.publish(r.queue, trialJobs, nil)
	r.expectWholePrefetch(w, "with new jobs")
	r.drain(w, nil)
	r.checkJobs()
	r.checkAckOrder()
	w.close()
}

// checkJobs checks that no job is lost. No trial lets its own publishers exceed a limit.
func (r *trialRun) checkJobs() {
	lost := slices.DeleteFunc(slices.Clone(r.jobs), func(j *job) bool { return j.isAcked || j.isDead || j.isSpent })
	if len(lost) > 0 {
		r.fail(noInnocentLoss, "confirmed jobs are lost", "neither the queue nor its dead-letter queue has delivered %v", lost)
	}
}

// checkAckOrder checks that the acknowledgements follow the order of each publisher, as far as the settings promise that.
func (r *trialRun) checkAckOrder() {
	isSerial := r.has("single-active-consumer") && r.prefetch == 1 && !r.hasPriorities && !r.has("delayed-retry-type")
	if !isSerial && !r.has("order-by") {
		return
	}

	type sequence struct {
		isMoved bool
		key     string
	}
	latest := map[sequence]*job{}
	for _, j := range r.acked {
		s := sequence{isMoved: j.isMoved}
		if r.has("order-by") {
			s.key = j.key()
		}
		if before := latest[s]; before != nil && before.number > j.number {
			r.fail(ordering, "a job passes an earlier one", "got %v before %v, in %v", before, j, r.acked)
		}
		latest[s] = j
	}
}

// expectWholePrefetch holds deliveries until the worker has as many as its prefetch, and then acknowledges them.
func (r *trialRun) expectWholePrefetch(w *trialWorker, when string) {
	var held []task
	for len(held) < r.prefetch {
		t, ok := w.next(recovery, fmt.Sprintf("%s, a healthy worker holds only %d", when, len(held)))
		if !ok {
			return
		}
		held = append(held, t)
	}
	for _, t := range held {
		r.ack(t)
	}
}

func (r *trialRun) hasDefaultLimit() bool { return r.queueType == "quorum" && !r.has("delivery-limit") }

// failAll requeues every delivery, until a job has failed more often than a delivery limit allows. With isTotal, it goes
// on until all jobs have.
func (r *trialRun) failAll(w *trialWorker, jobs []*job, isTotal bool) {
	limit := setLimit
	if r.hasDefaultLimit() {
		limit = defaultDeliveryLimit
	}

	isBeyond := func(j *job) bool { return j.failures > limit }
	isWithin := func(j *job) bool { return !isBeyond(j) }
	for !slices.ContainsFunc(jobs, isBeyond) || (isTotal && slices.ContainsFunc(jobs, isWithin)) {
		t, ok := w.next(progress, "during the outage")
		if !ok {
			return
		}
		r.requeue(t)
	}
}

// tryOutage lets a worker fail until jobs exceed the delivery limit. Those that the queue keeps must come back in order, and
// soon as many at once as the worker asks for.
func (r *trialRun) tryOutage() {
	jobs := r.publish(r.queue, trialJobs, nil)
	w := r.consume(r.queue, r.prefetch)
	keepsAll := r.hasDefaultLimit() && !r.has("dead-letter-exchange") && !r.settings.isSerial()
	r.failAll(w, jobs, keepsAll)

	if keepsAll {
		for range bits.Len(uint(r.prefetch - 1)) { // each doubles the worker's allowance
			if t, ok := w.next(recovery, "after the outage"); ok {
				r.ack(t)
			}
		}
		r.expectWholePrefetch(w, "with the jobs of the outage")
	}
	r.conclude(w, nil)
}

// tryFailover kills the leader after some jobs were acknowledged, and while others are failing and held.
func (r *trialRun) tryFailover() {
	jobs := r.publish(r.queue, trialJobs, nil)
	w := r.consume(r.queue, r.prefetch)
	for range r.random.IntN(trialKeys) {
		if t, ok := w.next(progress, "before the failover"); ok {
			r.ack(t)
		}
	}
	if r.random.IntN(2) == 0 {
		r.failAll(w, jobs, false)
	}

	r.awaitFailover()
	r.connect()
	r.conclude(r.consume(r.queue, r.prefetch), nil)
}

// tryFullTarget rejects more jobs than the dead-letter queue takes. Their letters must wait, and by default they must
// neither block a key nor take room from live jobs.
func (r *trialRun) tryFullTarget() {
	r.publish(r.queue, trialJobs, nil)
	w := r.consume(r.queue, r.prefetch)
	harmsLiveJobs := r.settings.keepsDeadLetters()

	rejected := 0
	for seen := map[*job]bool{}; len(seen) < trialJobs && (!harmsLiveJobs || rejected <= targetRoom); {
		t, ok := w.next(progress, "while dead letters wait")
		if !ok {
			return
		}

		seen[t.job] = true
		if t.number < trialKeys {
			r.reject(t)
			rejected++
		} else {
			r.ack(t)
		}
	}

	r.awaitSize(r.deadLetters(), targetRoom)
	if !harmsLiveJobs {
		w.close()
		r.await(progress, "acknowledged jobs stay", func() error {
			if b := r.backlog(r.queue); b.size() > rejected-targetRoom {
				return fmt.Errorf("got %v, want only %d dead letters", b, rejected-targetRoom)
			}
			return nil
		})
		r.publish(r.queue, trialLimit, nil)
		w = r.consume(r.queue, r.prefetch)
	}
	r.conclude(w, nil)
}

// startTransfer moves or replays the source's jobs into the queue, and returns a function that gets the shovel's state.
func (r *trialRun) startTransfer(isReplay bool) (state func() string) {
	path := r.path(r.source()) + "/move"
	if isReplay {
		path = "logs/%2F/" + r.source() + "/replay"
	}
	var started struct{ Name string }
	r.request(http.MethodPost, path, map[string]string{"queue": r.queue}, &started)

	return func() string {
		var status struct{ State string }
		r.request(http.MethodGet, "shovels/vhost/%2F/"+started.Name, nil, &status)
		return status.State
	}
}

// tryMove brings in more jobs than the queue's limit while its worker is stalled. Live jobs keep arriving, but stay below
// half of the limit. An operator meanwhile asks for previews, and imports the queue's definition.
func (r *trialRun) tryMove() {
	r.declare(r.source(), nil)
	r.publish(r.source(), 2*trialLimit, nil)
	r.publish(r.queue, trialKeys, nil)
	w := r.consume(r.queue, r.prefetch)
	for i := 0; i < trialKeys && r.delaysLast(); i++ {
		if t, ok := w.next(progress, "before the move"); ok {
			r.requeue(t)
		}
	}

	state := r.startTransfer(r.random.IntN(2) == 0)
	r.await(progress, "a transfer neither ends nor waits for room", func() error {
		if got := state(); got != "blocked" && got != "finished" {
			return fmt.Errorf("got the state %q", got)
		}
		return nil
	})
	r.publish(r.queue, trialLimit/2-trialKeys-1, nil)

	r.preview(r.purge())
	r.preview(r.deletion())
	r.preview(r.rewindTo("end"))
	r.importDefinition()
	if r.delaysLast() {
		r.request(http.MethodPost, r.path(r.queue)+"/retry", nil, nil)
	}
	r.conclude(w, func() bool { return state() == "finished" })
}

// importDefinition imports the queue as an export has it.
func (r *trialRun) importDefinition() {
	var definitions struct {
		Queues []map[string]any `json:"queues"`
	}
	r.request(http.MethodGet, "definitions/%2F", nil, &definitions)
	definitions.Queues = slices.DeleteFunc(definitions.Queues, func(q map[string]any) bool { return q["name"] != r.queue })
	r.request(http.MethodPost, "definitions/%2F", definitions, nil)
}

// A discard is a request that has a preview.
type discard struct {
	method, path string
	body         any
}

func (r *trialRun) purge() discard {
	return discard{http.MethodDelete, r.path(r.queue) + "/contents", nil}
}
func (r *trialRun) deletion() discard { return discard{http.MethodDelete, r.path(r.queue), nil} }

func (r *trialRun) rewindTo(position string) discard {
	return discard{http.MethodPost, "groups/%2F/" + r.queue + "/rewind", map[string]any{"to": position, "discard": true}}
}

type discardPreview struct {
	Messages int  `json:"messages"`
	AtMost   bool `json:"at_most"`
}

func (r *trialRun) preview(d discard) (p discardPreview) {
	r.request(d.method, d.path+"?dry_run=count", d.body, &p)
	return p
}

// awaitPreview waits until the broker has processed what the client has done, and a preview has the client's number.
func (r *trialRun) awaitPreview(d discard, want int) {
	r.await(truePreview, "a preview has the wrong number", func() error {
		if got := r.preview(d); got.Messages != want || got.AtMost {
			return fmt.Errorf("%s %s: got %+v, want %d", d.method, d.path, got, want)
		}
		return nil
	})
}

// discardAtMost makes a request with a limit. It returns the number that the broker reports, or false if it refuses.
func (r *trialRun) discardAtMost(d discard, limit int) (discarded int, isDone bool) {
	if r.err != nil {
		return 0, false
	}

	response, err := r.at().API().Send(d.method, fmt.Sprint(d.path, "?max_discard=", limit), d.body)
	if !r.check(err) || response.Status == http.StatusConflict {
		return 0, false
	}
	if response.Status >= http.StatusMultipleChoices {
		r.check(fmt.Errorf("%s %s: got %d: %s", d.method, d.path, response.Status, response.Body))
	}
	discarded, _ = strconv.Atoi(response.Header.Get("X-Discarded")) // the caller compares it
	return discarded, true
}

// discardExactly checks that a request is refused for one message less than it discards, and then makes it.
func (r *trialRun) discardExactly(d discard, want int) {
	if _, isDone := r.discardAtMost(d, want-1); isDone {
		r.fail(truePreview, "a limit is exceeded", "%s %s has discarded %d messages with a limit of %d",
			d.method, d.path, want, want-1)
	}
	if got, isDone := r.discardAtMost(d, want); !isDone || got != want {
		r.fail(truePreview, "an operation differs from its preview", "%s %s: got success: %t and %d messages, want %d",
			d.method, d.path, isDone, got, want)
	}
}

// tryDiscarding puts jobs into each state that the settings allow, and then purges or deletes the queue.
func (r *trialRun) tryDiscarding() {
	r.publish(r.queue, trialJobs, nil)
	w := r.consume(r.queue, 1)
	held, gone := r.scatterJobs(w)
	if r.queueType == "quorum" {
		due := time.Now().Add(time.Hour).UnixMilli()
		r.publish(r.queue, 2, func(m *amqp.Publishing) { m.Headers[deliveryTimeHeader] = due })
	}

	d, spared := r.deletion(), 0
	isPurge := r.random.IntN(3) > 0
	if isPurge {
		d, spared = r.purge(), 1
	}
	if r.random.IntN(3) == 0 {
		r.inTransaction(func() {
			r.publish(r.queue, 2, nil)
			r.awaitPreview(d, len(r.jobs)-gone-spared-1) // the transaction's own job is no message yet
		})
	}

	r.awaitPreview(d, len(r.jobs)-gone-spared)
	r.discardExactly(d, len(r.jobs)-gone-spared)
	if !isPurge || r.err != nil {
		return
	}

	// Only the held job and the stored dead letters are left.
	r.awaitPreview(r.deletion(), 1)
	for _, j := range r.jobs {
		j.isSpent = true
	}
	r.ack(held)
	w.close()
	r.conclude(r.consume(r.queue, r.prefetch), nil)
	r.deleteBesidePublish()
}

// scatterJobs leaves jobs as waiting dead letters and delayed, if the settings allow that, and one held by a worker with a
// prefetch of 1. It also returns how many jobs have left the queue.
func (r *trialRun) scatterJobs(w *trialWorker) (held task, gone int) {
	settle := func(count int, how func(task)) {
		for range count {
			if t, ok := w.next(progress, "before the purge"); ok {
				how(t)
			}
		}
	}

	if r.has("dead-letter-exchange") {
		settle(targetRoom+2, r.reject)
		r.awaitSize(r.deadLetters(), targetRoom)
		gone = targetRoom
	}
	if r.delaysLast() {
		settle(2, r.requeue)
	}
	settle(1, func(t task) { held = t })
	w.cancel()
	return held, gone
}

// inTransaction calls fn while a Kafka transaction with one job is open in the queue, and then commits it.
func (r *trialRun) inTransaction(fn func()) {
	producer, err := r.at().OpenKafka(kgo.TransactionalID(r.queue), kgo.TransactionTimeout(10*time.Minute))
	if !r.check(err) {
		return
	}
	defer producer.Close()
	ctx, cancel := context.WithTimeout(r.t.Context(), 3**patience)
	defer cancel()

	j, m := r.newJob(r.queue)
	record := &kgo.Record{Topic: r.queue, Key: []byte(j.key()), Value: m.Body}
	if r.check(producer.BeginTransaction()) && r.check(producer.ProduceSync(ctx, record).FirstErr()) {
		fn()
		r.check(producer.EndTransaction(ctx, kgo.TryCommit))
	}
}

// deleteBesidePublish deletes the empty queue with a limit of 0, while a job is on its way to it.
func (r *trialRun) deleteBesidePublish() {
	r.awaitPreview(r.deletion(), 0)
	if r.err != nil {
		return
	}

	_, m := r.newJob(r.queue)
	delay := time.Duration(r.random.IntN(4000)) * time.Microsecond
	isConfirmed := make(chan bool, 1)
	go func() {
		<-time.After(delay)
		confirm, err := r.publisher.PublishWithDeferredConfirm("", r.queue, true, false, m)
		isConfirmed <- err == nil && confirm.Wait()
	}()

	_, isDeleted := r.discardAtMost(r.deletion(), 0)
	if <-isConfirmed && len(r.returns) == 0 && isDeleted {
		r.fail(truePreview, "a limit is exceeded", "a deletion with a limit of 0 has taken a confirmed job")
	}
}

// tryRewind rewinds a queue whose history is longer than its limit, and has moved jobs that are older than their arrival.
// What does not come back must be what the preview has counted.
func (r *trialRun) tryRewind() {
	r.declare(r.source(), nil)
	moved := r.publish(r.source(), trialJobs, nil)
	w := r.consume(r.queue, r.prefetch)
	r.publish(r.queue, 2*trialJobs, nil)
	r.drain(w, nil)

	arrival := time.Now().Truncate(time.Second).Add(time.Second) // arrivals are exact to a second
	<-time.After(time.Until(arrival))
	state := r.startTransfer(false)
	r.drain(w, func() bool { return state() == "finished" })
	w.close()
	r.checkJobs()
	r.checkAckOrder()
	waiting := r.publish(r.queue, 5, nil)

	// due has the jobs that are delivered after the rewind, unless it discards them.
	position, due := "start", r.jobs
	switch r.random.IntN(3) {
	case 0:
		position, due = "end", waiting
	case 1:
		position, due = arrival.Format(time.RFC3339), slices.Concat(moved, waiting)
	}

	d := r.rewindTo(position)
	counted := r.preview(d)
	if _, isDone := r.discardAtMost(d, counted.Messages); !isDone {
		r.fail(truePreview, "an operation differs from its preview", "a rewind to %s is refused with the limit %+v",
			position, counted)
	}
	r.acked = nil
	for _, j := range r.jobs {
		j.isAcked, j.isSpent = false, true
	}
	r.awaitLimit()

	w = r.consume(r.queue, r.prefetch)
	r.drain(w, nil)
	lost := slices.DeleteFunc(slices.Clone(due), func(j *job) bool { return j.isAcked })
	isWrong := len(lost) > counted.Messages || (len(lost) < counted.Messages && !counted.AtMost)
	if isWrong || len(r.acked) != len(due)-len(lost) {
		r.fail(truePreview, "a rewind differs from its preview", "to %s: got the preview %+v, the jobs %v, and not %v",
			position, counted, r.acked, lost)
	}
	r.conclude(w, nil)
}

// awaitLimit waits until drop-head has brought the queue within its length limit.
func (r *trialRun) awaitLimit() {
	dropsHead := r.settings["overflow"] == nil || r.settings["overflow"] == "drop-head"
	if !dropsHead || (!r.has("max-length") && !r.has("max-length-bytes")) {
		return
	}
	r.await(progress, "a queue exceeds its limit", func() error {
		if b := r.backlog(r.queue); b.Ready > trialLimit {
			return fmt.Errorf("got %v", b)
		}
		return nil
	})
}
