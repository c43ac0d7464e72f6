package shovels

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/harness/link"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire/wiretest"
)

type brokerLink struct {
	Name, State string
	Since       int64
}

func stateTopic(id string) string { return "$SYS/broker/connection/" + id + "/state" }

func (a api) links() []brokerLink { return harness.Get[[]brokerLink](a.t, a.API, "mqtt/links") }

// awaitLink waits until the API, the problems and the metric agree on the state of a link.
func (a api) awaitLink(id, state string) (found brokerLink) {
	a.t.Helper()
	wait.Equal(a.t, "the state of link "+id, state, func() string {
		for _, found = range a.links() {
			if found.Name == id {
				return found.State
			}
		}
		return ""
	})
	wait.Equal(a.t, "a problem names link "+id, state == "down", func() bool { return a.hasProblem("A link is down", id) })

	if !harness.ThroughFollower() && state != "" { // the leader of the tenant's home group has the metric
		want := `trivium_link_up{link="` + id + `",vhost="/"} ` + map[string]string{"up": "1", "down": "0"}[state]
		wait.Contains(a.t, "the metrics", want, func() string { return a.Must(a.t, "GET", "/metrics/per-object", nil) })
	}
	return found
}

func TestCentreSeesTheLinkOfAShovel(t *testing.T) {
	t.Parallel()
	plant, centre := guest(t, shared), guest(t, harness.Start(t).Addresses)

	for id, end := range map[string]func(uri string) object{
		"uplink": func(uri string) object {
			return object{"src-uri": "mqtt://", "src-topic": harness.Name("up"), "dest-uri": uri}
		},
		"old.downlink": func(uri string) object {
			return object{"src-uri": uri + "?version=3.1.1&client_id=down", "src-topic": "down", "dest-uri": "mqtt://"}
		},
	} {
		l := link.Start(t)
		l.ForwardTo(centre.at.MQTT)
		value := with(object{"state-topic": stateTopic(id)}, end("mqtt://"+l.Address))
		name := plant.shovel(value)
		centre.awaitLink(id, "up")

		cut := time.Now()
		l.Cut(true)
		since := time.UnixMilli(centre.awaitLink(id, "down").Since)
		if since.Before(cut.Add(-time.Millisecond)) {
			t.Errorf("%s: got down since %v, want %v or later", id, since, cut)
		}
		l.Repair()
		first := centre.awaitLink(id, "up").Since

		// The centre notices the lost connection only after the new one.
		cutServer := l.CutClients()
		wait.Above(t, "the start of the link", first, func() int64 { return centre.awaitLink(id, "up").Since })
		cutServer()
		plant.await(name, "a state topic that works", func(s status) bool { return s.State == "running" && s.Reason == "" })
		centre.awaitLink(id, "up")

		plant.Must(t, "DELETE", statusPath(name), nil)
		centre.awaitLink(id, "down")
		trivium(t, centre.at, 0, "trivium link delete "+id, "status")
		trivium(t, centre.at, 0, "down", "link", "list")
		trivium(t, centre.at, 0, "", "link", "delete", id)
		centre.awaitLink(id, "")
		trivium(t, centre.at, 1, "not found", "link", "delete", id)
	}
}

func TestCentreSeesTheBridgeOfMosquitto(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	centre := guest(t, harness.Start(t).Addresses)

	plant := harness.StartMosquitto(t, "connection centre", "address "+centre.at.MQTT, "remote_clientid box7", "topic # out 1")
	centre.awaitLink("box7", "up")

	plant.Kill()
	centre.awaitLink("box7", "down")
}

func TestDeniedStateTopicIsReportedWhileMessagesFlow(t *testing.T) {
	t.Parallel()
	plant, centre, site := guest(t, shared), guest(t, harness.Start(t).Addresses), harness.Name("site")
	trivium(t, centre.at, 0, "", "user", "create", "plant1", "secret")
	trivium(t, centre.at, 0, "", "rule", "allow", "plant1", "write", "mqtt", site)
	trivium(t, centre.at, 0, "", "rule", "allow", "plant1", "write", "mqtt", stateTopic("{username}"))
	_, messages := subscribe(t, centre.at, site)
	uplink := object{"src-uri": "mqtt://", "src-topic": site, "dest-uri": "mqtt://plant1:secret@" + centre.at.MQTT}

	name := plant.shovel(with(object{"state-topic": stateTopic("plant2")}, uplink))

	harness.WaitToken(t, shared.DialMQTT(t, site).Publish(site, 1, false, "reading"))
	expectMQTT(t, messages, site, "reading")
	wait.For(t, "a problem", func() bool { return plant.hasProblem("A shovel cannot keep its state topic", name) })
	got := centre.links()
	if len(got) > 0 {
		t.Errorf("links: got %v, want none", got)
	}

	own := with(object{"state-topic": stateTopic("plant1")}, uplink)
	plant.set(name, own)
	centre.awaitLink("plant1", "up")
	code, body := plant.Call(t, "PUT", "parameters/shovel/%2F/"+site, object{"value": own})
	if !strings.Contains(body, "already keeps") {
		t.Errorf("a second shovel with the state topic: got status %d and %s, want a refusal", code, body)
	}
	plant.Must(t, "DELETE", statusPath(name), nil)
}

func TestLinksHaveALimitAndPermissions(t *testing.T) {
	t.Parallel()
	node := harness.Start(t, "--mqtt-max-links", "2")
	a := guest(t, node.Addresses)
	box := wiretest.Open(t, node.MQTT, wiretest.ConnectRequest{Version: wire.V5, ClientID: "box", Clean: true})
	retain := func(topic, payload string) (accepted bool) {
		box.SendRaw(wiretest.Packet(0x33, wiretest.Text(topic)+"\x00\x01\x00"+payload))
		ack := box.Want(wire.Puback)
		return len(ack) == 2 || ack[2] < 0x80
	}

	if !retain(stateTopic("a"), "1") || !retain(stateTopic("b"), "maybe") || !retain(stateTopic("a"), "0") || !retain("other", "1") {
		t.Fatal("got a refusal within the limit")
	}
	if retain(stateTopic("c"), "1") {
		t.Error("a third link was accepted")
	}
	got := a.links()
	if len(got) != 2 || got[0].State != "down" || got[1].State != "unknown" {
		t.Errorf("links: got %v, want one that is down and one that is unknown", got)
	}

	outsider := a.addUser("management", "^own$")
	got = outsider.links()
	if len(got) > 0 {
		t.Errorf("links of a user who may not read them: got %v, want none", got)
	}
	outsider.Expect(t, http.StatusNotFound, "DELETE", "mqtt/links/%2F/a", nil)
	a.Must(t, "DELETE", "mqtt/links/%2F/b", nil)
	if !retain(stateTopic("c"), "1") {
		t.Error("a link was refused after another was forgotten")
	}
}

func TestRemoteMQTTSourceWithoutAClientIDWarns(t *testing.T) {
	t.Parallel()
	name := harness.Name("shovel")
	set := []string{"shovel", "set", name, "--stopped", "src-topic=down", "dest-protocol=mqtt"}

	trivium(t, shared, 0, "warning: the source has no client_id", append(set, "src-uri=mqtt://"+shared.MQTT)...)

	guest(t, shared).Must(t, "DELETE", statusPath(name), nil)
	output := trivium(t, shared, 0, "", append(set, "src-uri=mqtt://"+shared.MQTT+"?client_id="+name)...)
	if strings.Contains(output, "warning") {
		t.Errorf("with a client_id: got %q, want no warning", output)
	}
}

func TestLagIsKnownIfTheTargetWasNeverReached(t *testing.T) {
	t.Parallel()
	a, site, nowhere := guest(t, shared), harness.Name("site"), link.Start(t)
	nowhere.Cut(false)
	name := a.shovel(object{"src-uri": "mqtt://", "src-topic": site, "dest-uri": "mqtt://" + nowhere.Address})

	dial(t, shared).publish("amq.topic", site, numbers(0, 5)...)

	a.await(name, "a lag of 5", func(s status) bool { return s.State == "blocked" && s.Lag != nil && *s.Lag == 5 })
	a.Must(t, "DELETE", statusPath(name), nil)
}
