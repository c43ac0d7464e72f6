package standby

import (
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	mqtt "github.com/eclipse/paho.mqtt.golang"
	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/trivium-mq/trivium/integration/failures/cluster/clustertest"
	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/harness/s3server"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/storage/objectstore"
)

var (
	single       = harness.ClusterConfig{Nodes: 1}
	flushesOften = harness.ClusterConfig{Nodes: 1, Args: []string{"--storage-flush-size", "4MiB"}}
)

const large = 256 << 10

func TestPromotedStandbyHasEveryKindOfState(t *testing.T) {
	s := startSites(t, single)
	got := make(chan string, 10)
	persistent := func(o *mqtt.ClientOptions) {
		o.SetCleanSession(false).SetDefaultPublishHandler(func(_ mqtt.Client, m mqtt.Message) { got <- string(m.Payload()) })
	}
	sleeper := s.first.DialMQTT(t, "sleeper", persistent)
	harness.WaitToken(t, sleeper.Subscribe("fleet/#", 1, nil))
	sleeper.Disconnect(1000)
	device := s.first.DialMQTT(t, "device")
	harness.WaitToken(t, device.Publish("fleet/1", 1, false, "queued"))
	harness.WaitToken(t, device.Publish("lamp", 1, true, "retained"))
	harness.WaitToken(t, device.Publish("$delayed/5/fleet/1", 1, false, "scheduled"))

	s.first.API().Must(t, "PUT", "users/anna", `{"password":"secret","tags":"administrator"}`)
	fill(t, s.first.Addresses, "jobs", 4, 10, nil)
	_, ch := s.first.DialAMQP(t)
	for _, settles := range []bool{false, true, false, true} {
		_, _, err := ch.Get("jobs", settles)
		harness.Must(t, err)
	}
	var offsets kadm.Offsets
	offsets.AddOffset("jobs", 0, 3, -1)
	harness.Must(t, kadm.NewClient(s.first.DialKafka(t)).CommitAllOffsets(t.Context(), "billing", offsets))

	s.catchUp()
	s.loseFirstSite()
	mustPromote(t, s.standby, "--accept-loss")

	if left := drain(t, s.standby.Addresses, "jobs"); !slices.Equal(left, []int{0, 2}) {
		t.Errorf("jobs = %v, want the unacknowledged 0 and 2", left)
	}
	committed, err := kadm.NewClient(s.standby.DialKafka(t)).FetchOffsets(t.Context(), "billing")
	if at := committed["jobs"][0].At; err != nil || at != 3 {
		t.Errorf("committed offset = %d, %v; want 3", at, err)
	}
	s.standby.API().As("anna", "secret").Must(t, "GET", "whoami", nil)
	harness.WaitToken(t, s.standby.DialMQTT(t, "sleeper", persistent).Subscribe("lamp", 1, nil))
	bodies := []string{harness.Receive(t, got), harness.Receive(t, got), harness.Receive(t, got)}
	slices.Sort(bodies)
	if want := []string{"queued", "retained", "scheduled"}; !slices.Equal(bodies, want) {
		t.Errorf("MQTT messages = %v, want %v", bodies, want)
	}
}

func TestPromotionKeepsAChangedAdministratorPassword(t *testing.T) {
	c := harness.StartCluster(t, harness.ClusterConfig{Nodes: 1, Growing: true})
	first, standby := c.Nodes[0], c.NewStandby()
	harness.Must(t, standby.Run())
	first.API().Must(t, "PUT", "users/"+harness.ClusterUser, `{"password":"changed","tags":"administrator"}`)

	switchTo(t, standby, first)

	wantOnly := func(password, other string) {
		t.Helper()
		standby.API().As(harness.ClusterUser, password).Must(t, "GET", "whoami", nil)
		standby.API().As(harness.ClusterUser, other).Expect(t, http.StatusUnauthorized, "GET", "whoami", nil)
	}
	wantOnly("changed", harness.ClusterPassword)

	// The promoted node has no peers, and its configuration still has the first password.
	standby.Kill()
	harness.Must(t, standby.Run())
	wantOnly("changed", harness.ClusterPassword)
	wait.Contains(t, "the log of the promoted node", "did not apply admin.password", standby.Output)
}

func TestStandbyServesNoClientsAndCountsForNothing(t *testing.T) {
	s := startSites(t, single)
	if conn, err := net.Dial("tcp", s.standby.AMQP); err == nil {
		t.Errorf("the standby accepts AMQP connections (%v), want none", conn.Close())
	}
	s.standby.API().Expect(t, http.StatusOK, "GET", "/health/live", nil)
	s.standby.API().Expect(t, http.StatusServiceUnavailable, "GET", "/health/ready", nil)
	s.standby.Metric(t, "trivium_standby_lag_seconds")
	s.first.Metric(t, "trivium_standby_lag_seconds")
	s.first.Metric(t, "trivium_standby_following")
	harness.ExpectOutput(t, 0, []string{"cluster", "status", "--url", "http://" + s.first.HTTP}, "standby 4 is following")
	if brokers, err := kadm.NewClient(s.first.DialKafka(t)).ListBrokers(t.Context()); err != nil || len(brokers) != 1 {
		t.Errorf("Kafka brokers = %v, %v; want one", brokers, err)
	}
	wantRefusedStart(t, s.NewStandby("--node-id", "7"), "already has a standby")

	harness.Must(t, s.standby.Pause())
	fill(t, s.first.Addresses, "jobs", 10, 10, nil)
	s.first.Kill()
	s.first.Args = []string{"--standby", "--join", s.standby.Peers}
	wantRefusedStart(t, s.first, "belongs to a full node")
	s.first.Args = nil
	harness.Must(t, s.first.Run())
	wait.Contains(s.patient, "the status", "Standby 4 is unreachable", s.status)

	harness.Must(t, s.first.RemoveNode(s.standby))
	wait.Value(s.patient, "the status", s.status, func(out string) bool { return !strings.Contains(out, "tandby") })

	// A removed standby stops nobody.
	s.standby.Kill()
	mustPromote(t, s.standby, "--accept-loss")
	harness.Must(t, s.standby.Run())
	s.first.Kill()
	harness.Must(t, s.first.Run())
	wantMessages(t, s.first.Addresses, "jobs", 10)
}

func TestOldSiteStopsUntilItsFenceIsLifted(t *testing.T) {
	s := startSites(t, single)
	s.link.Cut(true)
	fill(t, s.first.Addresses, "late", 3, 10, nil)
	if out, code := promote(t, s.standby); code == 0 || !strings.Contains(out, "--accept-loss gives up what was confirmed after") {
		t.Fatalf("promote without the cluster = %d, want a refusal with the time:\n%s", code, out)
	}

	mustPromote(t, s.standby, "--accept-loss")
	s.link.Repair()
	wantStopped(t, s.first)
	s.standby.Kill()
	wantRefusedStart(t, s.first, "has replaced this cluster")

	harness.Must(t, s.standby.Run()) // with its unchanged flags
	harness.ExpectOutput(t, 2, []string{"recover", "--data", s.first.Dir, "--lift-fence"}, "--yes")
	harness.ExpectOutput(t, 0, []string{"recover", "--data", s.first.Dir, "--lift-fence", "--yes"})
	harness.Must(t, s.first.Run())
	wantMessages(t, s.first.Addresses, "late", 3)
}

func TestPlannedSwitchAndBackLoseNothing(t *testing.T) {
	s := startSites(t, single)
	fill(t, s.first.Addresses, "jobs", 10, 10, nil)
	switchTo(t, s.standby, s.first)
	fill(t, s.standby.Addresses, "jobs", 10, 10, nil)

	back := s.NewStandby("--node-id", "1", "--join", s.standby.Peers)
	harness.Must(t, back.Run())
	harness.Must(t, s.standby.WaitStandby(patience))
	switchTo(t, back, s.standby)

	wantMessages(t, back.Addresses, "jobs", 20)
}

func TestClientsOnlyWaitIfTheStandbyFailsDuringASwitch(t *testing.T) {
	s := startSites(t, single)
	fill(t, s.first.Addresses, "jobs", 0, 0, nil)
	_, publisher := s.first.DialAMQP(t)
	harness.Must(t, publisher.Confirm(false))
	_, declarer := s.first.DialAMQP(t)
	device := s.first.DialMQTT(t, "device")
	s.catchUp()

	s.link.Swallow() // the standby of an idle cluster stays current, but gets no seal
	var command, clients sync.WaitGroup
	defer command.Wait()
	defer s.standby.Kill()
	command.Go(func() { promote(t, s.standby) })
	wait.Contains(s.patient, "the status", "Publishers wait", s.status)
	wait.Above(s.patient, "the lag in milliseconds", 3000, func() int64 { return s.first.Standby().Behind })

	outcomes := make(chan error, 3)
	clients.Go(func() { outcomes <- publish(publisher, "jobs", message(0, 0)) })
	clients.Go(func() {
		_, err := declarer.QueueDeclare("new", true, false, false, false, nil)
		outcomes <- err
	})
	clients.Go(func() {
		token := device.Publish("lamp", 1, true, "on")
		token.Wait()
		outcomes <- token.Error()
	})
	wait.Above(s.patient, "the lag in milliseconds", 8000, func() int64 { return s.first.Standby().Behind })
	if len(outcomes) > 0 {
		t.Fatalf("a client got the answer %v during the switch, want it to wait", <-outcomes)
	}

	s.standby.Kill() // the cluster must cancel the switch by itself
	for range cap(outcomes) {
		harness.Must(t, <-outcomes)
	}
	clients.Wait()
	wantMessages(t, s.first.Addresses, "jobs", 1)
}

func TestEmptiedOldNodeDoesNotJoinThePromotedOne(t *testing.T) {
	s := startSites(t, single)
	s.first.Kill()
	s.first.Dir = t.TempDir()
	s.first.Ready = func() bool { return strings.Contains(s.first.Output(), "joining it instead of bootstrapping") }
	harness.Must(t, s.first.Run())
	s.first.ExpectExit()

	mustPromote(t, s.standby, "--accept-loss")

	wait.Contains(s.patient, "the log of the emptied node", "does not join it by itself", s.first.Output)
	<-s.first.Ended()
	s.first.Ready = nil
	s.first.Args = []string{"--join", s.standby.Peers}
	harness.Must(t, s.first.Run())
}

func TestPromotedCopyOfARunningStandbyStopsNobody(t *testing.T) {
	s := startSites(t, single)
	twin := s.NewStandby()
	s.standby.Kill()
	harness.Must(t, os.CopyFS(twin.Dir, os.DirFS(s.standby.Dir)))
	harness.Must(t, s.standby.Run())
	s.catchUp()
	mustPromote(t, twin, "--accept-loss")
	harness.Must(t, twin.Run())

	s.link.ForwardTo(twin.Peers) // the recorded address now leads to the copy
	s.link.Cut(true)
	s.link.Repair()
	wait.Contains(s.patient, "the log of the cluster", "has replaced cluster", s.first.Output)
	fill(t, s.first.Addresses, "jobs", 1, 10, nil)
	wait.Above(s.patient, "the lag in milliseconds", 5000, func() int64 { return s.first.Standby().Behind })
}

func TestStandbyKeepsItsLastWholeStateWhileItCatchesUp(t *testing.T) {
	s := startSites(t, flushesOften)
	fill(t, s.first.Addresses, "before", 30, large, nil)
	s.catchUp()
	outage := func() {
		s.standby.Kill()
		fill(t, s.first.Addresses, "during", 240, large, nil) // beyond the log
		harness.Must(t, s.standby.Run())
	}

	outage()
	s.catchUp()
	saved := filepath.Join(s.standby.Dir, "last-whole")
	if _, err := os.Stat(saved); err == nil {
		t.Errorf("%s exists after the standby has caught up, want it deleted", saved)
	}

	outage()
	wait.Contains(s.patient, "the standby's log", "fetched a segment", s.standby.Output)
	s.loseFirstSite()
	mustPromote(t, s.standby, "--accept-loss")

	wantMessages(t, s.standby.Addresses, "before", 30)
	during := drain(t, s.standby.Addresses, "during")
	for i := range max(len(during), 240) {
		if i == len(during) || during[i] != i%240 {
			t.Fatalf("messages = %v, want at least the first 240, and no gap", during)
		}
	}
}

func TestSingleNodeRepairsASegmentFromItsStandby(t *testing.T) {
	s := startSites(t, flushesOften)
	fill(t, s.first.Addresses, "jobs", 60, large, nil)
	wait.AtLeast(s.patient, "the standby's segments", 3, func() int { return len(clustertest.Files(t, s.standby, ".seg")) })

	s.first.Kill()
	harness.Must(t, os.Remove(clustertest.Files(t, s.first, ".seg")[0]))
	harness.Must(t, s.first.Run())

	wait.Contains(s.patient, "the node's log", "fetched a segment", s.first.Output)
	wantMessages(t, s.first.Addresses, "jobs", 60)
}

func TestPromoteSaysThatTheStandbyHasLostASegment(t *testing.T) {
	s := startSites(t, flushesOften)
	fill(t, s.first.Addresses, "jobs", 60, large, nil)
	s.catchUp()
	wait.AtLeast(s.patient, "the standby's segments", 3, func() int { return len(clustertest.Files(t, s.standby, ".seg")) })

	s.loseFirstSite()
	s.standby.Kill()
	harness.Must(t, os.Remove(clustertest.Files(t, s.standby, ".seg")[0]))
	harness.Must(t, s.standby.Run())

	if out := mustPromote(t, s.standby, "--accept-loss"); !strings.Contains(out, "lacks segment files") {
		t.Errorf("promote printed %q, want it to name the data group that lacks a segment", out)
	}
}

func TestLostSegmentOfAStoppedStandbyIsNamedBeforeAndAfterItsPromotion(t *testing.T) {
	s := startSites(t, flushesOften)
	fill(t, s.first.Addresses, "jobs", 60, large, nil)
	s.catchUp()
	wait.AtLeast(s.patient, "the standby's segments", 3, func() int { return len(clustertest.Files(t, s.standby, ".seg")) })
	s.loseFirstSite()
	s.standby.Kill()
	lost := clustertest.Files(t, s.standby, ".seg")[0]
	harness.Must(t, os.Remove(lost))

	if out, code := promote(t, s.standby); code == 0 || !strings.Contains(out, lost) {
		t.Errorf("promote = %d, want a refusal that names %s:\n%s", code, lost, out)
	}
	mustPromote(t, s.standby, "--accept-loss")
	harness.Must(t, s.standby.Run())

	s.first = s.standby
	wait.Contains(s.patient, "the status", "Topic 'jobs' has no readable copy", s.status)
	members, _ := harness.Command(t, patience, "cluster", "status", "--url", "http://"+s.standby.HTTP)
	if out := s.status() + members; strings.Contains(out, "catching up") {
		t.Errorf("the status says that the only node is catching up, want only the loss:\n%s", out)
	}
}

func TestNodeThatMissedTheRemovalOfAPromotedStandbyAsksItsPeers(t *testing.T) {
	s := startSites(t, harness.ClusterConfig{Nodes: 3})
	fill(t, s.first.Addresses, "jobs", 10, 10, nil)
	s.catchUp()
	unaware := s.Nodes[2]
	unaware.Kill()
	s.standby.Kill()
	wait.NoError(s.patient, "the removal", func() error { return s.first.RemoveNode(s.standby) })
	wait.Value(s.patient, "the status", s.status, func(out string) bool { return !strings.Contains(out, "tandby") })
	mustPromote(t, s.standby, "--accept-loss")
	harness.Must(t, s.standby.Run())

	harness.Must(t, unaware.Run())

	wantMessages(t, unaware.Addresses, "jobs", 10)
}

func TestFullDiskAtEitherSiteOnlyDelays(t *testing.T) {
	volumes := []string{t.TempDir(), t.TempDir()}
	for _, volume := range volumes {
		harness.MountVolume(t, volume, "500m")
	}
	config := flushesOften
	config.Dirs = []string{filepath.Join(volumes[0], "data")}
	s := startCluster(t, config)
	s.standby.Dir = filepath.Join(volumes[1], "data")
	harness.Must(t, s.standby.Run())
	fill(t, s.first.Addresses, "old", 40, large, nil)
	s.catchUp()

	fillVolume := func(n *harness.Node, filler string) {
		harness.Must(t, n.Pause()) // the free space must not change meanwhile
		harness.FillVolume(t, filler, 0)
		harness.Must(t, n.Continue())
	}
	filler := filepath.Join(volumes[1], "filler")
	fillVolume(s.standby, filler)
	fill(t, s.first.Addresses, "jobs", 200, large, nil)
	wait.Contains(s.patient, "the status", "low on disk space", s.status)
	harness.Must(t, os.Remove(filler))
	s.catchUp()

	filler = filepath.Join(volumes[0], "filler")
	fillVolume(s.first, filler)
	wait.Equal(s.patient, "the alarm", true, func() bool { return s.first.HasAlarm(t) })
	wantMessages(t, s.first.Addresses, "old", 40)
	harness.Must(t, os.Remove(filler))
	wait.Equal(s.patient, "the alarm", false, func() bool { return s.first.HasAlarm(t) })

	switchTo(t, s.standby, s.first)
	wantMessages(t, s.standby.Addresses, "old", 0)
	wantMessages(t, s.standby.Addresses, "jobs", 200)
}

func TestStandbyFollowsGrowthAndASplit(t *testing.T) {
	s := startSites(t, single)
	fill(t, s.first.Addresses, "stays", 5, 10, nil)
	fill(t, s.first.Addresses, "moves", 200, 10, nil)
	s.Add()
	s.Add()
	harness.Must(t, s.WaitHealthy(patience))
	fill(t, s.first.Addresses, "third", 5, 10, amqp.Table{"x-data-group": 3})
	s.catchUp()

	wait.NoError(s.patient, "the split", func() error {
		_, err := s.first.Isolate("moves")
		return err
	})
	fill(t, s.first.Addresses, "moves", 5, 10, nil)
	s.catchUp()
	s.loseFirstSite()
	mustPromote(t, s.standby, "--accept-loss", "--latest")

	for queue, want := range map[string]int{"stays": 5, "moves": 205, "third": 5} {
		wantMessages(t, s.standby.Addresses, queue, want)
	}
}

func TestStatusNamesALeaderlessGroupAndTheStandbyFollowsItsRecovery(t *testing.T) {
	s := startSites(t, harness.ClusterConfig{Nodes: 5, DataGroups: 1})
	fill(t, s.first.Addresses, "jobs", 10, 10, nil)
	s.catchUp()
	status, err := s.first.Status()
	harness.Must(t, err)
	for _, name := range slices.DeleteFunc(status.Groups[1].Voters, func(name string) bool { return name == "1" })[:2] {
		id, _ := strconv.Atoi(name)
		s.Nodes[id-1].Kill()
	}
	wait.Contains(s.patient, "what the standby waits for", "data group 1 has no leader", func() string { return s.first.Standby().Waiting })

	wait.Equal(s.patient, "the exit code of force-quorum", 0, func() int {
		_, code := harness.Command(t, patience, "cluster", "force-quorum", "1", "--accept-loss", "--url", "http://"+s.first.HTTP)
		return code
	})
	s.catchUp()
	fill(t, s.first.Addresses, "jobs", 10, 10, nil)
	s.catchUp()
	s.loseFirstSite()
	mustPromote(t, s.standby, "--accept-loss")

	wantMessages(t, s.standby.Addresses, "jobs", 20)
}

func TestDrillOnlyReadsTheBucketAndPromoteNamesMissingObjects(t *testing.T) {
	s3 := s3server.Start(t)
	config := single
	config.Args = slices.Concat(
		flushesOften.Args,
		s3.Args(),
		[]string{"--tiered-storage-enabled", "--tiered-storage-local-retention", "0s"},
	)
	s := startCluster(t, config)
	objects := func() (keys []string) {
		harness.Must(t, s3.Store().List(t.Context(), "", func(o objectstore.Info) error {
			keys = append(keys, o.Key)
			return nil
		}))
		return keys
	}
	fill(t, s.first.Addresses, "jobs", 40, large, nil)
	wait.Equal(s.patient, "the objects", 2, func() int { return len(objects()) })
	before := objects()

	wantRefusedStart(t, s.NewStandby("--object-store-prefix", "other"), "needs the same object_store.bucket")
	harness.Must(t, s.standby.Run())
	s.catchUp()
	wait.Contains(
		s.patient,
		"the standby's metrics",
		`trivium_tiered_storage_local_bytes{data_group="1"} 0`,
		func() string { return s.standby.Metrics(t) },
	)

	drill := s.startDrill(mustPromote(t, s.standby, "--drill", t.TempDir()))
	fill(t, drill, "more", 40, large, nil)
	wantMessages(t, drill, "jobs", 40)
	harness.ExpectOutput(t, 0, []string{"status", "--url", "http://" + drill.HTTP}, "This is a drill")
	s.catchUp()
	if after := objects(); !slices.Equal(after, before) {
		t.Errorf("objects after the drill = %v, want %v", after, before)
	}

	s.loseFirstSite()
	harness.Must(t, s3.Store().Delete(t.Context(), before[0]))
	if out, code := promote(t, s.standby); code == 0 || !strings.Contains(out, before[0]) {
		t.Errorf("promote = %d, want a refusal that names %s:\n%s", code, before[0], out)
	}
}

func TestForcedNewClusterShowsItsLossAndStopsTheOldNodes(t *testing.T) {
	s := startCluster(t, harness.ClusterConfig{Nodes: 3, Seeded: true, Args: flushesOften.Args})
	fill(t, s.first.Addresses, "orders", 60, large, nil)
	wait.AtLeast(s.patient, "the segments", 3, func() int { return len(clustertest.Files(t, s.first, ".seg")) })
	s.loseFirstSite()
	harness.Must(t, os.Remove(clustertest.Files(t, s.first, ".seg")[0]))

	force := []string{"recover", "--data", s.first.Dir, "--force-new-cluster"}
	harness.ExpectOutput(t, 2, force, "orders", "--yes")
	harness.ExpectOutput(t, 1, append(force, "--yes"), "orders", "--accept-loss")
	if out, code := harness.Command(t, time.Minute, append(force, "--yes", "--accept-loss")...); code != 0 {
		t.Fatalf("recover = %d, want 0:\n%s", code, out)
	}

	old := s.Nodes[1:]
	harness.Must(t, s.RunAll(old...))
	harness.Must(t, s.first.Run()) // although all its seeds belong to the former cluster
	wantStopped(t, old...)
	wantRefusedStart(t, old[0], "has replaced this cluster")
}
