package operations

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/url"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	mqtt "github.com/eclipse/paho.mqtt.golang"

	"github.com/trivium-mq/trivium/integration/failures/cluster/clustertest"
	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/ledger"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire/wiretest"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// broadcastTopic gets numbered messages while session slots move.
const broadcastTopic = "fleet/all"

// listener is a persistent session that must get each broadcast once and in order.
type listener struct {
	t        *testing.T
	id       string
	received atomic.Int64
}

func (l *listener) connect(n *harness.Node) mqtt.Client {
	return n.DialMQTT(l.t, l.id, asClusterUser, persistent, func(o *mqtt.ClientOptions) {
		o.SetDefaultPublishHandler(func(_ mqtt.Client, m mqtt.Message) {
			if want := strconv.FormatInt(l.received.Add(1)-1, 10); string(m.Payload()) != want && !l.t.Failed() {
				l.t.Errorf("%s: got broadcast %s, want %s", l.id, m.Payload(), want)
			}
		})
	})
}

func (l *listener) await(count int64) {
	wait.AtLeast(wait.Within(l.t, clustertest.RecoveryTimeout), fmt.Sprintf("%s has %d broadcasts", l.id, count), count, func() int64 {
		return l.received.Load()
	})
}

// unfinishedQoS2 is a session that has published to itself. It has sent neither PUBREL nor PUBREC.
type unfinishedQoS2 struct {
	t        *testing.T
	id       string
	conn     *wiretest.Client
	delivery string
}

const firstPacketID = "\x00\x01"

func beginQoS2(t *testing.T, n *harness.Node, id string) *unfinishedQoS2 {
	u := &unfinishedQoS2{t: t, id: id, conn: clustertest.ConnectRaw(t, n, id)}
	u.conn.WantRaw(wiretest.Packet(0x20, "\x00\x00"))
	u.subscribe(id)
	u.publish(id, "a")
	return u
}

func (u *unfinishedQoS2) subscribe(filter string) {
	u.conn.SendRaw(wiretest.Packet(0x82, "\x00\x09"+wiretest.Text(filter)+"\x02"))
	u.conn.WantRaw(wiretest.Packet(0x90, "\x00\x09\x02"))
}

func (u *unfinishedQoS2) publish(topic, payload string) {
	u.conn.SendRaw(wiretest.Packet(0x34, wiretest.Text(topic)+firstPacketID+payload))
	got := []string{u.conn.NextRaw(), u.conn.NextRaw()}
	slices.Sort(got)
	u.delivery = got[0]
	if u.delivery[0] != 0x34 || u.delivery[len(u.delivery)-1:] != payload || got[1] != wiretest.Packet(0x50, firstPacketID) {
		u.t.Fatalf("%s: got packets %q, want message %q and PUBREC", u.id, got, payload)
	}
}

// resume takes the session over on another node, where both sides send their PUBLISH again.
func (u *unfinishedQoS2) resume(n *harness.Node) {
	old := u.conn
	u.conn = clustertest.ConnectRaw(u.t, n, u.id)

	u.conn.WantRaw(wiretest.Packet(0x20, "\x01\x00") + "\x3c" + u.delivery[1:])
	harness.Must(u.t, old.SetDeadline(time.Now().Add(clustertest.RecoveryTimeout)))
	if rest, err := io.ReadAll(old); len(rest) > 0 || err != nil {
		u.t.Errorf("%s: the old connection got % x and %v, want it closed", u.id, rest, err)
	}

	u.conn.SendRaw(wiretest.Packet(0x3c, wiretest.Text(u.id)+firstPacketID+"a"))
	u.conn.WantRaw(wiretest.Packet(0x50, firstPacketID))
}

func (u *unfinishedQoS2) finish() {
	id := u.delivery[len(u.delivery)-3:][:2]
	u.conn.SendRaw(wiretest.Packet(0x62, firstPacketID))
	u.conn.WantRaw(wiretest.Packet(0x70, firstPacketID))
	u.conn.SendRaw(wiretest.Packet(0x50, id))
	u.conn.WantRaw(wiretest.Packet(0x62, id))
	u.conn.SendRaw(wiretest.Packet(0x70, id))
}

// sessionGroups returns the data groups of sessions.
func sessionGroups(n *harness.Node, ids []string) map[uint32]bool {
	groups := make(map[uint32]bool)
	for _, id := range ids {
		var session struct {
			DataGroup uint32 `json:"data_group"`
		}
		if n.Get("/api/mqtt/sessions/%2F/"+url.PathEscape(id), &session) == nil {
			groups[session.DataGroup] = true
		}
	}
	return groups
}

// One node grows to three, which splits off most session slots. Offline sessions keep their backlogs, and
// connected ones their subscriptions, QoS 2 exchanges and wills.
func TestSessionsFollowTheirSlots(t *testing.T) {
	clustertest.RequireNemeses(t)
	const offlineCount, connectedCount = 450, 24
	c := harness.StartCluster(t, harness.ClusterConfig{Nodes: 1, Growing: true})
	first := c.Nodes[0]
	var offline, online []*listener
	for i := range offlineCount + connectedCount {
		l := &listener{t: t, id: fmt.Sprint("listener-", i)}
		client := l.connect(first)

		clustertest.Done(t, client.Subscribe(broadcastTopic, byte(1+i%2), nil))
		if i < offlineCount {
			client.Disconnect(1000)
			offline = append(offline, l)
		} else {
			online = append(online, l)
		}
	}

	var ids []string
	var exchanges []*unfinishedQoS2
	var withWills []net.Conn
	for i := range connectedCount {
		ids = append(ids, fmt.Sprint("exchange-", i))
		exchanges = append(exchanges, beginQoS2(t, first, ids[i]))
		_, socket, err := first.OpenMQTT(fmt.Sprint("will-", i), asClusterUser, func(o *mqtt.ClientOptions) {
			o.SetCleanSession(i%2 == 0).SetWill("wills", "gone", 1, false)
		})
		harness.Must(t, err)
		withWills = append(withWills, socket)
	}

	var wills atomic.Int64
	publisher := first.DialMQTT(t, "publisher", asClusterUser, persistent)
	clustertest.Done(t, publisher.Subscribe("wills", 1, func(mqtt.Client, mqtt.Message) { wills.Add(1) }))

	var sent int64
	ctx, stop := context.WithCancel(t.Context())
	var publishing sync.WaitGroup
	t.Cleanup(publishing.Wait)
	publishing.Go(func() {
		for ; ctx.Err() == nil && sent < 900; wakeup.Sleep(ctx, 100*time.Millisecond) { // an offline session keeps 1,000
			if token := publisher.Publish(broadcastTopic, 2, false,
				strconv.FormatInt(sent, 10)); !token.WaitTimeout(clustertest.LedgerTimeout) || token.Error() != nil {
				t.Errorf("broadcast %d: got no PUBCOMP: %v", sent, token.Error())
				return
			}
			sent++
		}
	})

	// Loads are measured every few seconds, and a cluster that seems empty is not balanced.
	wait.AtLeast(t, "measured sessions", offlineCount, func() float64 {
		var status struct{ Nodes []ledger.NodeLoad }
		harness.Must(t, first.Get("/api/cluster", &status))
		return status.Nodes[0].Load.Sessions
	})

	harness.Must(t, c.RunAll(c.AddStopped(), c.AddStopped()))
	wait.AtLeast(wait.Within(t, 3*clustertest.RecoveryTimeout), "the sessions are in three data groups", 3, func() int {
		wakeup.Sleep(ctx, time.Second)
		return len(sessionGroups(first, ids))
	})
	harness.Must(t, c.WaitHealthy(2*clustertest.RecoveryTimeout))
	stop()
	publishing.Wait()

	for i, u := range exchanges {
		if i%2 == 0 {
			u.resume(c.Nodes[1])
		}
		u.finish()
		u.subscribe("new/" + u.id)
		u.publish("new/"+u.id, "b")
		u.finish()
	}

	if got := wills.Load(); got != 0 {
		t.Errorf("wills of connected clients: got %d, want 0", got)
	}

	for _, socket := range withWills {
		harness.Must(t, socket.Close())
	}
	wait.Equal(wait.Within(t, clustertest.RecoveryTimeout), "all wills are published", connectedCount, func() int64 { return wills.Load() })

	for _, l := range online {
		l.await(sent)
	}
	for batch := range slices.Chunk(offline, 50) {
		for i, l := range batch {
			l.connect(c.Nodes[i%3])
		}
		for _, l := range batch {
			l.await(sent)
		}
	}
}
