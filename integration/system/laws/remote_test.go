package laws

import (
	"fmt"
	"strings"

	"github.com/trivium-mq/trivium/integration/support/harness"
	proxy "github.com/trivium-mq/trivium/integration/support/harness/link"
)

// A plan may have a second broker, which the shovels of the first reach over a link that is cut and repaired.
// The test's own clients reach it directly. Its queues and topics are destinations like any other.
const (
	secondBroker = "second broker"
	remotePrefix = "far"         // begins the names of its queues and topics
	remoteHost   = "second-site" // stands for the address of the link in a command
)

func isRemote(name string) bool { return strings.HasPrefix(name, remotePrefix) }

// A remote is the second broker, with a link for each protocol.
type remote struct {
	*harness.Broker
	links []*proxy.Link
}

func (r *run) startRemote(*step) outcome {
	toAMQP, toMQTT, toKafka := proxy.Start(r.t), proxy.Start(r.t), proxy.Start(r.t)
	b := harness.StartAlone(r.t, "--kafka-advertise", toKafka.Address)
	toAMQP.ForwardTo(b.AMQP)
	toMQTT.ForwardTo(b.MQTT)
	toKafka.ForwardTo(b.Kafka)

	r.remote = &remote{b, []*proxy.Link{toAMQP, toMQTT, toKafka}}
	r.hosts["amqp://"+remoteHost] = "amqp://" + toAMQP.Address
	r.hosts["mqtt://"+remoteHost] = "mqtt://" + toMQTT.Address
	r.hosts["kafka://"+remoteHost] = "kafka://" + toKafka.Address
	r.hosts["http://"+remoteHost] = "http://" + b.HTTP
	return outcome{answer: accepted}
}

// createRemote adds the creation of a queue or a topic at the second broker, and returns its name.
func (g *generator) createRemote(k kind, prefix string) string {
	name := g.name(remotePrefix + prefix)
	g.admin(string(k)+" create "+name+" --url http://"+remoteHost, func(in *installation) { in.create(k, name) }, secondBroker)
	return name
}

// drawBridge adds a shovel to or from the second broker, in any protocol, and something for it to carry.
func drawBridge(g *generator) {
	if !g.has([]string{secondBroker}) {
		g.add(step{command: "# start a second broker, " + remoteHost, act: (*run).startRemote, effect: creates(secondBroker)})
	}

	name := g.name("bridge")
	mqttURI := "mqtt://" + remoteHost + pick(g, "", "?version=3.1.1")
	if g.oneIn(2) {
		g.bridgeIn(name, mqttURI)
		return
	}

	from := g.source(name)
	switch g.IntN(3) {
	case 0:
		queue := g.createRemote(queueKind, "store")
		g.shovel(name, from, "dest-uri=amqp://"+remoteHost+" dest-queue="+queue, address{key: queue})
	case 1:
		queue := g.createRemote(queueKind, "store")
		g.shovel(name, from, "dest-uri="+mqttURI+" dest-topic="+queue, address{key: queue})
	case 2:
		topic := g.createRemote(topicKind, "log")
		g.shovel(name, from, "dest-uri=kafka://"+remoteHost+" dest-topic="+topic, address{key: topic})
	}
}

// remoteSourcePrefix begins the names to which clients publish at the second broker.
const remoteSourcePrefix = remotePrefix + "source"

// bridgeIn adds a shovel from the second broker to a store.
func (g *generator) bridgeIn(name, mqttURI string) {
	store := g.some("store")
	target, to := "dest-queue="+store, address{key: store}

	var remoteName string
	switch g.IntN(3) {
	case 0:
		remoteName = g.createRemote(queueKind, "source-queue")
		g.shovel(name, source{
			keys:  "src-uri=amqp://" + remoteHost + " src-queue=" + remoteName,
			needs: remoteName,
			queue: func(in *installation) *destination { return in.destination(remoteName) },
		}, target, to)

	case 1:
		remoteName = g.createRemote(topicKind, "source-topic")
		g.shovel(name, source{
			keys:  "src-uri=kafka://" + remoteHost + " src-topic=" + remoteName,
			needs: remoteName,
			queue: func(in *installation) *destination {
				return in.createReader(routeKind, "position of "+name, remoteName)
			},
		}, target, to)

	case 2:
		// Messages wait for the shovel only once it has subscribed.
		remoteName = g.name(remoteSourcePrefix + "-feed")
		g.setLink("repair")
		g.shovel(name, source{
			keys:  "src-uri=" + mqttURI + " src-topic=" + remoteName,
			needs: secondBroker,
			queue: func(in *installation) *destination {
				defer in.forget(remoteName)
				return in.create(routeKind, remoteName)
			},
		}, target, to)
		g.add(step{
			command: "# wait until " + name + " runs",
			needs:   []string{name},
			act:     func(r *run, _ *step) outcome { return r.awaitRunning(name) },
			effect:  creates(remoteName),
		})
	}
	g.publish(g.publicationTo(address{key: remoteName}))
}

func (r *run) awaitRunning(shovel string) outcome {
	if r.linkIsCut { // in a plan that was shrunk
		return outcome{refused, fmt.Errorf("%s cannot connect", shovel)}
	}

	return verdict(r.await(progress, "a shovel does not start", func() error {
		var got struct{ State, Reason string }
		if err := r.get("shovels/vhost/%2F/"+shovel, &got); err != nil || got.State != "running" {
			return fmt.Errorf("%s is %+v (error: %v)", shovel, got, err)
		}
		return nil
	}))
}

// drawLinkFault cuts the link while messages are on their way, or repairs it.
func drawLinkFault(g *generator) {
	if !g.has([]string{secondBroker}) {
		return
	}
	if g.linkIsCut {
		g.setLink("repair")
		return
	}

	// These publications feed the bridges.
	var feeds []publication
	for _, p := range g.published {
		for _, d := range g.possible(p.to, since(g.now)) {
			if d.onward != nil && d.onward.isRemote {
				feeds = append(feeds, p)
			}
		}
	}

	if len(feeds) > 0 {
		g.add(pick(g, feeds...).burst(g.name("b")))
	}
	g.setLink(pick(g, "close", "reset", "swallow", "swallow"))
	if len(feeds) > 0 {
		g.publish(pick(g, feeds...))
	}
}

// setLink adds a step that closes or resets the link's connections, makes it swallow their bytes, or repairs it.
func (g *generator) setLink(action string) {
	if action == "repair" && !g.linkIsCut {
		return
	}

	g.add(step{
		command: "# the link to " + remoteHost + ": " + action,
		needs:   []string{secondBroker},
		act: func(r *run, _ *step) outcome {
			r.remote.setLink(action)
			return outcome{answer: accepted}
		},
		effect: func(in *installation) {
			in.linkIsCut = action != "repair"
			in.interruptions = append(in.interruptions, in.now)
		},
	})
}

func (b *remote) setLink(action string) {
	for _, l := range b.links {
		l.Repair()
		switch action {
		case "swallow":
			l.Swallow()
		case "repair":
			l.Cut(true) // or the shovels would notice only after 30 s that their bytes were lost
			l.Repair()
		default:
			l.Cut(action == "reset")
		}
	}
}
