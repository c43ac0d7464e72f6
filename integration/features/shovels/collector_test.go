package shovels

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	webhooks "github.com/standard-webhooks/standard-webhooks/libraries/go"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/ports"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

func parameterPath(name string) string { return "parameters/shovel/%2F/" + name }

func fromFilter(filter string) object { return object{"src-uri": "mqtt://", "src-topic": filter} }

func fromKey(key string) object { return object{"src-exchange": "amq.topic", "src-exchange-key": key} }

// refused checks that a request fails with a text.
func (a api) refused(want, method, path string, body any) {
	a.t.Helper()
	if got, err := a.Try(method, path, body); err == nil || !strings.Contains(fmt.Sprint(got, err), want) {
		a.t.Errorf("%s %s: got %v and the error %v, want a refusal with %q", method, path, got, err, want)
	}
}

func (a api) publishMQTT(topic, body string) {
	a.t.Helper()
	a.Must(a.t, "POST", "publish/%2F?mqtt_topic="+url.QueryEscape(topic), body)
}

func (a api) kafkaLogin() kgo.Opt {
	return kgo.SASL(plain.Auth{User: a.User, Pass: a.User}.AsMechanism())
}

func (a api) denyRead(user api, filters ...string) {
	a.t.Helper()
	rules := []object{}
	for _, filter := range filters {
		rules = append(rules, object{"effect": "deny", "access": "read", "filter": filter})
	}
	a.Must(a.t, "PUT", "rules/%2F/"+user.User, object{"mqtt": rules})
}

// stopped creates a shovel that collects and is stopped.
func (a api) stopped(value object) string {
	a.t.Helper()
	name := a.webhook(value)
	a.Must(a.t, "POST", statusPath(name)+"/stop", nil)
	return name
}

func TestEditsUnderTrafficLoseAndReorderNothing(t *testing.T) {
	slow.Skip(t)
	editUnderTraffic(t, []api{guest(t, harness.Start(t).Addresses)}, func() {})
}

func TestEditsAcrossFailoversLoseAndReorderNothing(t *testing.T) {
	slow.Skip(t)
	cluster := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3, DataGroups: 1, Guest: true})
	var nodes []api
	for _, n := range cluster.Nodes {
		nodes = append(nodes, guest(t, n.Addresses))
	}

	editUnderTraffic(t, nodes, func() {
		leader, err := cluster.Leader(harness.Timeout)
		harness.Must(t, err)
		leader.Kill()
		harness.Must(t, leader.Start())
	})
}

// editUnderTraffic changes the source of a webhook 200 times, among sources that all match every message.
func editUnderTraffic(t *testing.T, nodes []api, failOver func()) {
	const edits, keys, patience = 200, 8, 3 * time.Minute
	verifier, err := webhooks.NewWebhook(signingSecret)
	harness.Must(t, err)
	e := &unreliableEndpoint{t: t, verifier: verifier, next: map[int]int{}, ids: map[string]string{}, bodies: map[string]string{}}
	address := ports.Address(t)
	e.serve(address)

	sources := []object{fromFilter("dev/#"), fromFilter("dev/+"), fromKey("dev.*"), fromKey("#"), fromFilter("+/+")}
	target := object{"dest-uri": "http://" + address, "dest-secret": signingSecret, "dest-concurrency": 4, "dest-timeout": "1s"}
	edit := func(i int) {
		harness.Must(t, wait.Poll(patience, func() error {
			_, err := nodes[i%len(nodes)].Try("PUT", parameterPath("s"), object{"value": with(sources[i%len(sources)], target)})
			return err
		}))
	}
	edit(0)

	var confirmed atomic.Int64
	var publishers sync.WaitGroup
	ctx, stop := context.WithCancel(t.Context())
	defer publishers.Wait()
	defer stop()
	for key := range keys {
		publishers.Go(func() {
			for n := 0; ctx.Err() == nil; n++ {
				node := nodes[key%len(nodes)].With("Idempotency-Key", fmt.Sprint(key, n))
				if err := wait.Poll(patience, func() error {
					_, err := node.Try("POST", fmt.Sprint("publish/%2F?mqtt_topic=dev/", key), fmt.Sprint(key, n))
					return err
				}); err != nil {
					t.Errorf("publish: %v", err)
					return
				}
				confirmed.Add(1)
			}
		})
	}

	for i := 1; i <= edits && !t.Failed(); i++ {
		edit(i)
		before := e.requests.Load()
		if i%60 == 0 {
			failOver()
		}
		wait.For(t, "a request after the edit", func() bool { return e.requests.Load() > before })
	}
	stop()
	publishers.Wait()

	harness.Must(t, wait.Poll(patience, func() error {
		if got, _ := e.counts(); int64(got) < confirmed.Load() && !t.Failed() {
			return fmt.Errorf("the endpoint has accepted %d messages, want %d", got, confirmed.Load())
		}
		return nil
	}))
	t.Logf("%d messages", confirmed.Load())
}

func TestFilterSourceHasTheRulesOfMQTT(t *testing.T) {
	t.Parallel()
	a, c, root := guest(t, shared), dial(t, shared), harness.Name("dev")
	for filter, topics := range map[string][]string{ // only the last topic matches
		root + ".a":    {root + "/a", root + ".a"},
		root + "/x.*":  {root + "/x.y", root + "/x.*"},
		"+/" + root:    {"$own/" + root, "a.b/" + root},
		"$own/" + root: {"own/" + root, "$own/" + root},
	} {
		to := c.queue(nil)
		name := a.webhook(with(fromFilter(filter), object{"dest-queue": to}))

		c.publish("", "shovel."+name, "by the name of the queue")
		for _, topic := range topics {
			a.publishMQTT(topic, topic)
		}

		c.expect(to, topics[len(topics)-1])
	}
}

func TestCollectedKafkaRecordKeepsItsTopicAcrossAnEdit(t *testing.T) {
	t.Parallel()
	a, topic, prefix := guest(t, shared), harness.Name("topic"), harness.Name("site")+"/"
	_, arrived := subscribe(t, shared, prefix+"#")
	target := object{"dest-uri": "mqtt://", "dest-topic-prefix": prefix}
	early := a.stopped(with(fromFilter(topic), target))
	a.Must(t, "PUT", "topics/%2F/"+topic, object{"partitions": 2})
	late := a.stopped(with(fromFilter(topic), target))

	forged := kgo.RecordHeader{Key: "mq.collected-from", Value: []byte("forged")}
	body := strings.Repeat("compressible", 50)
	record := &kgo.Record{Topic: topic, Value: []byte(body), Headers: []kgo.RecordHeader{forged}}
	harness.Must(t, shared.DialKafka(t).ProduceSync(t.Context(), record).FirstErr())
	a.addUser("management", "^"+topic+"$").Must(t, "POST", "publish/%2F?kafka_topic="+topic, "without an MQTT right")

	for _, name := range []string{early, late} {
		a.Must(t, "PUT", parameterPath(name), object{"value": with(fromFilter(topic+"/other/#"), target)})
		expectMQTT(t, arrived, prefix+topic, body)
	}
	expectMQTT(t, arrived, prefix+topic, "without an MQTT right")
}

func TestFilterSourceGetsOnlyCommittedRecords(t *testing.T) {
	t.Parallel()
	a, c, topic := guest(t, shared), dial(t, shared), harness.Name("topic")
	a.Must(t, "PUT", "topics/%2F/"+topic, object{"partitions": 1})
	to := c.queue(nil)
	a.webhook(with(fromFilter(topic), object{"dest-queue": to}))

	for _, user := range []api{a, a.addUser("", "^"+topic)} {
		producer := shared.DialKafka(t, user.kafkaLogin(), kgo.TransactionalID(topic+user.User))
		for _, commit := range []kgo.TransactionEndTry{kgo.TryAbort, kgo.TryCommit} {
			record := &kgo.Record{Topic: topic, Value: fmt.Append(nil, commit)}
			harness.Must(t, producer.BeginTransaction())
			harness.Must(t, producer.ProduceSync(t.Context(), record).FirstErr())
			harness.Must(t, producer.EndTransaction(t.Context(), commit))
		}

		c.expect(to, "true")
	}
}

func TestBacklogPrecedesTheRetainedMessagesOfANewFilter(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	a, c, root := guest(t, shared), dial(t, shared), harness.Name("dev")
	to := c.queue(nil)
	name := a.stopped(with(fromFilter(root+"/#"), object{"dest-queue": to}))
	a.publishMQTT(root+"/1", "old")
	a.Must(t, "POST", "publish/%2F?retain=true&mqtt_topic="+root+"/1", "new")

	a.Must(t, "PUT", parameterPath(name), object{"value": with(fromFilter(root+"/+"), object{"dest-queue": to, "src-retained": true})})

	c.expect(to, "old", "new", "new")
}

func TestQueueOfAFilterRefusesNoPublisher(t *testing.T) {
	t.Parallel()
	a, c, root := guest(t, shared), dial(t, shared), harness.Name("dev")
	to := c.queue(nil)
	name := a.stopped(with(fromFilter(root+"/#"), object{"dest-queue": to}))
	limit := object{"max-length": 1, "overflow": "reject-publish"}
	a.Must(t, "PUT", "policies/%2F/"+name, object{"pattern": name + "$", "definition": limit})

	c.publish("amq.topic", root+".1", five...)
	a.Must(t, "POST", statusPath(name)+"/start", nil)

	c.expect(to, five...)
}

func TestQueueOfAShovelIsClosedToOthers(t *testing.T) {
	t.Parallel()
	a, c, root := guest(t, shared), dial(t, shared), harness.Name("dev")
	other, barred := a.addUser("policymaker", ".*"), a.addUser("administrator", ".*")
	a.denyRead(barred, root+"/secret")
	get := object{"count": 1, "ackmode": "ack_requeue_true", "encoding": "auto"}

	for _, source := range []object{fromFilter(root + "/#"), fromKey(root + ".#")} {
		target := object{"dest-queue": c.queue(nil)}
		name := a.stopped(with(source, target))
		queue := "shovel." + name
		a.publishMQTT(root+"/secret", "1")

		for _, user := range []api{other, barred} {
			user.refused("refused", "POST", "queues/%2F/"+queue+"/get", get)
			user.refused("refused", "DELETE", "queues/%2F/"+queue+"/contents", nil)
			user.refused("refused", "DELETE", "queues/%2F/"+queue, nil)
			user.refused("refused", "POST", "bindings/%2F/e/amq.fanout/q/"+queue, object{})
			user.refused("refused", "PUT", "queues/%2F/$share%2Fg%2F"+queue, object{"durable": true})
			user.refused("refused", "POST", "queues/%2F/"+queue+"/move", object{"queue": target["dest-queue"]})

			replay := shared.DialKafka(t, user.kafkaLogin(), kgo.ConsumeTopics(queue))
			if err := replay.PollFetches(t.Context()).Err(); !errors.Is(err, kerr.TopicAuthorizationFailed) {
				t.Errorf("replay over Kafka: got the error %v, want %v", err, kerr.TopicAuthorizationFailed)
			}
		}

		edited := object{"value": with(fromFilter(root+"/public"), target), "stopped": true}
		other.refused("owner", "PUT", parameterPath(name), edited)
		barred.Must(t, "PUT", parameterPath(name), edited)
		barred.refused("refused", "POST", "queues/%2F/"+queue+"/get", get)
		a.Must(t, "POST", "queues/%2F/"+queue+"/get", get)
	}
}

func TestQueueOfAShovelIsDeletedOnlyWithIt(t *testing.T) {
	t.Parallel()
	a, c, root := guest(t, shared), dial(t, shared), harness.Name("dev")
	a.Must(t, "PUT", "topics/%2F/"+root, object{"partitions": 1})

	for _, source := range []object{fromFilter(root + "/#"), fromKey(root + ".#"), {"src-uri": "kafka://", "src-topic": root}} {
		name := a.shovel(with(source, object{"dest-queue": c.queue(nil)}))
		a.Must(t, "POST", statusPath(name)+"/stop", nil)

		queue := "shovel." + name
		if source["src-topic"] == root {
			queue = "$share%2F" + queue + "%2F" + root
		} else {
			a.refused("", "DELETE", "topics/%2F/"+queue, nil)
		}
		a.refused("belongs to a shovel", "DELETE", "queues/%2F/"+queue, nil)

		a.Must(t, "DELETE", statusPath(name), nil)
		a.Expect(t, http.StatusNotFound, "GET", "queues/%2F/"+queue, nil)
	}
}

func TestOnlyPoliciesOfAdministratorsActOnTheQueueOfAShovel(t *testing.T) {
	t.Parallel()
	a, c, root := guest(t, shared), dial(t, shared), harness.Name("dev")
	other := a.addUser("policymaker", ".*")

	for _, source := range []object{fromFilter(root + "/#"), fromKey(root + ".#")} {
		to, dead := c.queue(nil), c.queue(nil)
		name := a.stopped(with(source, object{"dest-queue": to}))
		limit := func(length, priority int) object {
			definition := object{"max-length": length, "dead-letter-exchange": "", "dead-letter-routing-key": dead}
			return object{"pattern": name + "$", "priority": priority, "definition": definition}
		}
		a.Must(t, "PUT", "policies/%2F/"+name, limit(4, 0))
		other.Must(t, "PUT", "policies/%2F/drain-"+name, limit(0, 1))

		c.publish("amq.topic", root+".1", five...)
		c.expect(dead, five[0])
		a.Must(t, "POST", statusPath(name)+"/start", nil)

		c.expect(to, five[1:]...)
	}
}

func TestShovelDeclaresItsDeletedTargetAlthoughTheHistoryStays(t *testing.T) {
	t.Parallel()
	a, c, root := guest(t, shared), dial(t, shared), harness.Name("dev")
	to := c.queue(nil)
	a.Must(t, "PUT", "queues/%2F/$share%2Faudit%2F"+to, object{"durable": true})
	name := a.webhook(with(fromFilter(root), object{"dest-queue": to}))
	a.publishMQTT(root, "before")
	c.expect(to, "before")

	a.Must(t, "DELETE", "queues/%2F/"+to, nil)
	a.publishMQTT(root, "after")

	a.await(name, "both messages", func(s status) bool { return s.Forwarded == 2 })
	c.expect(to, "after")
}

func TestCollectedMessageWaitsUntilThePresentOwnerMayReadIt(t *testing.T) {
	t.Parallel()
	for _, concurrency := range []int{1, 4} {
		a, e, root := guest(t, shared), startEndpoint(t, nil), harness.Name("dev")
		owner := a.addUser("administrator", `^amq\.topic$`)
		a.denyRead(owner, root+"/secret")
		target := object{"dest-uri": e.URL, "dest-concurrency": concurrency}
		name := a.stopped(with(fromFilter(root+"/#"), target))
		a.publishMQTT(root+"/public", "first")
		a.publishMQTT(root+"/secret", "secret")

		owner.Must(t, "PUT", parameterPath(name), object{"value": with(fromFilter(root+"/public"), target)})
		a.await(name, "a refusal", func(s status) bool { return s.Forwarded == 1 && strings.Contains(s.LastError, "/secret") })
		a.denyRead(owner, root+"/#")
		a.publishMQTT(root+"/public", "collected meanwhile")

		if got := bodiesOf(e.received()); !slices.Equal(got, []string{"first"}) {
			t.Errorf("concurrency %d: got the requests %q, want only the first", concurrency, got)
		}
		a.denyRead(owner)
		e.await(t, 3)
	}
}

// shovelFile returns definitions with stopped shovels, by name.
func shovelFile(vhost string, shovels map[string]object) object {
	var list []object
	for _, name := range slices.Sorted(maps.Keys(shovels)) {
		list = append(list, object{"component": "shovel", "vhost": vhost, "name": name, "value": shovels[name], "stopped": true})
	}
	return object{"parameters": list}
}

func TestEditThatWouldAbandonTheQueueIsRefused(t *testing.T) {
	t.Parallel()
	a, c, root := guest(t, shared), dial(t, shared), harness.Name("dev")
	target := object{"dest-queue": c.queue(nil)}
	name := a.webhook(with(fromFilter(root), target))

	for _, source := range []object{{"src-queue": c.queue(nil)}, {"src-uri": "mqtt://" + shared.MQTT, "src-topic": root}} {
		value := with(source, target)
		file := with(shovelFile("/", map[string]object{name: value}), object{"queues": []object{{"vhost": "/", "name": root}}})

		a.refused("add a second shovel", "PUT", parameterPath(name), object{"value": value})
		a.refused("add a second shovel", "POST", "definitions-apply", file)

		if got := a.Status(t, "GET", "queues/%2F/"+root); got != http.StatusNotFound {
			t.Errorf("the queue of the refused file: got the status %d, want 404", got)
		}
	}
}
