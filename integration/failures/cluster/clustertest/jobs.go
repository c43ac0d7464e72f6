package clustertest

import (
	"context"
	"maps"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

// JobTime is how long a worker holds a message.
const JobTime = 20 * time.Second

// JobRuns counts how often the jobs of one queue were started.
type JobRuns struct {
	mu   sync.Mutex
	runs map[string]int
	Done <-chan struct{} // if not nil, jobs last until it is closed instead of JobTime
}

// start runs a job in the background, and calls ack when it is done.
func (j *JobRuns) start(job []byte, ack func()) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.runs == nil {
		j.runs = map[string]int{}
	}
	j.runs[string(job)]++
	if j.Done == nil {
		time.AfterFunc(JobTime, ack)
		return
	}

	go func() {
		<-j.Done
		ack()
	}()
}

// Totals returns the number of jobs that were started, and of their additional runs.
func (j *JobRuns) Totals() (jobs, repeats int) {
	j.mu.Lock()
	defer j.mu.Unlock()
	for runs := range maps.Values(j.runs) {
		repeats += runs - 1
	}
	return len(j.runs), repeats
}

func StartWorker(t *testing.T, protocol string, c *HoldingClient, runs *JobRuns) {
	t.Helper()
	switch protocol {
	case "AMQP":
		deliveries := c.Consume(c.Channel(100, false), false)
		go func() {
			for d := range deliveries {
				runs.start(d.Body, func() { _ = d.Ack(false) }) // a lost ack leaves the job in the queue
			}
		}()
	case "MQTT":
		messages := subscribeToQueue(t, c.Node, c.Queue)
		go func() {
			for {
				select {
				case m := <-messages:
					runs.start(m.Payload(), m.Ack)
				case <-t.Context().Done():
					return
				}
			}
		}()
	default:
		// The client fetches ahead, so a record may wait for one job before its own begins.
		lock := kmsg.IncrementalAlterConfigsRequestResourceConfig{Name: "share.record.lock.duration.ms", Value: new("60000")}
		admin, err := KafkaClient([]*harness.Node{c.Node})
		harness.Must(t, err)
		defer admin.Close()
		res, err := (&kmsg.IncrementalAlterConfigsRequest{Resources: []kmsg.IncrementalAlterConfigsRequestResource{{
			ResourceType: kmsg.ConfigResourceTypeGroupConfig,
			ResourceName: c.Queue,
			Configs:      []kmsg.IncrementalAlterConfigsRequestResourceConfig{lock},
		}}}).RequestWith(t.Context(), admin)
		harness.Must(t, err)
		harness.Must(t, kerr.ErrorForCode(res.Resources[0].ErrorCode))
		client, err := KafkaClient([]*harness.Node{c.Node}, kgo.ShareGroup(c.Queue), kgo.ConsumeTopics(c.Queue))
		harness.Must(t, err)
		t.Cleanup(client.Close)
		go runKafkaJobs(t.Context(), client, runs)
	}
}

// runKafkaJobs finishes the jobs of one poll before the next, which would acknowledge them.
func runKafkaJobs(ctx context.Context, client *kgo.Client, runs *JobRuns) {
	for ctx.Err() == nil {
		var running sync.WaitGroup
		client.PollFetches(ctx).EachRecord(func(r *kgo.Record) {
			running.Add(1)
			runs.start(r.Value, func() {
				r.Ack(kgo.AckAccept)
				running.Done()
			})
		})

		running.Wait()
		_ = client.FlushAcks(ctx) // the records of a failed ack come again
	}
}
