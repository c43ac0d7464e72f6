package backup

import (
	"encoding/json"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/harness/s3server"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/storage/objectstore"
)

// written is the response to a backup.
type written struct {
	ID, Cluster string
	Bytes       int64
	Stored      int64 `json:"stored_bytes"`
}

func backUpToBucket(t *testing.T, http string, more ...string) (w written) {
	t.Helper()
	out := expectOutput(t, 0,
		append([]string{"backup", "--url", "http://" + http, "--bucket", "--rate", "0", "-o", "json"}, more...))
	must(t, json.Unmarshal([]byte(out[strings.Index(out, "{"):]), &w)) // progress lines may precede it
	return w
}

// objects returns the objects whose keys start with prefix.
func objects(t *testing.T, store objectstore.Store, prefix string) map[string]objectstore.Info {
	t.Helper()
	all := map[string]objectstore.Info{}
	must(t, store.List(t.Context(), prefix, func(o objectstore.Info) error {
		all[o.Key] = o
		return nil
	}))
	return all
}

func deleteObjects(t *testing.T, store objectstore.Store, prefix string) {
	t.Helper()
	for key := range objects(t, store, prefix) {
		must(t, store.Delete(t.Context(), key))
	}
}

// workloadChecksums returns the checksums of the workload's queue and topic, without their log indexes.
func workloadChecksums(t *testing.T, n *harness.Node) []harness.Checksum {
	t.Helper()
	var sums struct{ Checksums []harness.Checksum }
	must(t, n.Get("/api/cluster/checksums", &sums))
	list := slices.DeleteFunc(sums.Checksums, func(c harness.Checksum) bool { return c.Topic != queue && c.Topic != topic })
	for i := range list {
		list[i].Index = 0
	}
	return list
}

func TestClusterIsRestoredFromTheBucket(t *testing.T) {
	t.Parallel()
	s3 := s3server.Start(t)

	store := s3.Store()
	args := append(tiered(s3), "--backup-keep", "1", "--cluster-heartbeat", "2s") // the workload does not survive an election
	cluster := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3, Guest: true, Args: args})
	must(t, cluster.WaitHealthy(3*harness.Timeout))
	nodes := cluster.Nodes
	prepare(t, nodes[0].Addresses)
	load := startWorkload(t, nodes[0].Addresses)
	load.reach(t, retained)
	load.shutdown()
	first := backUpToBucket(t, nodes[1].HTTP)
	for _, n := range nodes {
		awaitEvicted(t, n.Addresses)
	}
	var last written

	wait.For(wait.Within(t, 6*harness.Timeout), "a backup by another node reuses the stored messages", func() bool {
		// segments may be merged between two
		last = backUpToBucket(t, nodes[2].HTTP)
		return last.Bytes-last.Stored >= load.confirmed().amqp*filler/2
	})

	must(t, cluster.SameChecksums(3*harness.Timeout))
	want := workloadChecksums(t, nodes[0])
	if len(want) != 2 {
		t.Fatalf("checksums: got %+v, want those of the queue and the topic", want)
	}

	for _, n := range nodes {
		n.Kill()
		must(t, os.RemoveAll(n.Dir))
	}

	deleteObjects(t, store, last.Cluster+"/segments/") // as retention would
	source := objects(t, store, last.Cluster+"/")
	out := expectOutput(t, 0, append([]string{"restore", "--list"}, s3.Args()...), last.Cluster+"/"+last.ID)
	if strings.Contains(out, first.ID) {
		t.Errorf("restore --list: got\n%s\nwant %s pruned", out, first.ID)
	}

	restore := append([]string{"restore", "--backup", "latest", "--data", nodes[0].Dir, "--if-empty"}, s3.Args()...)
	expectOutput(t, 0, restore, "in the new cluster")
	if keys := slices.Collect(maps.Keys(objects(t, store, ""))); !strings.Contains(strings.Join(keys, " "), "/segments/") {
		t.Errorf("objects after the restore: got %q, want segments of the new cluster", keys)
	}
	expectOutput(t, 0, restore, "nothing was restored")

	must(t, cluster.RunAll(nodes...))
	must(t, cluster.WaitHealthy(6*harness.Timeout))
	must(t, cluster.SameChecksums(6*harness.Timeout))
	if got := workloadChecksums(t, nodes[2]); !slices.Equal(got, want) {
		t.Errorf("checksums after the restore:\ngot  %+v\nwant %+v", got, want)
	}

	if own := backUpToBucket(t, nodes[1].HTTP); own.Cluster == last.Cluster {
		t.Errorf("the restored cluster has the ID %s of its source", own.Cluster)
	}
	if got := objects(t, store, last.Cluster+"/"); !maps.Equal(got, source) {
		t.Errorf("objects of the source: got %v, want %v", got, source)
	}

	deleteObjects(t, store, last.Cluster+"/")
	expectOutput(t, 0, []string{"backup", "verify", "--url", "http://" + nodes[0].HTTP}, "is intact")
	checkState(t, nodes[1].Addresses, load.confirmed())
}

// backupStatus is the response of GET /api/backup/status.
type backupStatus struct {
	Running *struct{ Node string }
	Success *struct{ Node, ID string } `json:"last_success"`
	Failure *struct{ Error string }    `json:"last_failure"`
}

func awaitStatus(t *testing.T, n *harness.Node, what string, ok func(backupStatus) bool) (s backupStatus) {
	t.Helper()
	wait.For(wait.Within(t, 6*harness.Timeout), what, func() bool {
		s = backupStatus{}
		return n.Get("/api/backup/status", &s) == nil && ok(s)
	})
	return s
}

// A backup on one node excludes those of the others. When that node dies, its backup is not
// listed, and the schedule continues elsewhere, also after an outage of the store.
func TestScheduleSurvivesFailures(t *testing.T) {
	t.Parallel()
	s3 := s3server.Start(t)
	cluster := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3, Guest: true, DataGroups: 1, Args: s3.Args()})

	must(t, cluster.WaitHealthy(3*harness.Timeout))
	victim, survivor := cluster.Nodes[0], cluster.Nodes[1]
	_, ch := victim.DialAMQP(t)
	harness.Declare(t, ch, queue)
	must(t, ch.Confirm(false))
	harness.PublishConfirmed(t, ch, "", queue, amqp.Publishing{Body: make([]byte, 4<<20), DeliveryMode: amqp.Persistent})

	slowBackup := command(t, "backup", "--url", "http://"+victim.HTTP, "--bucket", "--rate", "16KiB")
	must(t, slowBackup.Start())
	awaitStatus(t, survivor, "the backup runs", func(s backupStatus) bool { return s.Running != nil })
	wait.Above(t, "the backup has stored a file", 0, func() int { return len(objects(t, s3.Store(), "")) })

	url := "http://" + survivor.HTTP
	expectOutput(t, 1, []string{"backup", "--url", url, "--bucket"}, "node 1 is writing another backup")
	victim.Kill()
	_ = slowBackup.Wait()
	must(t, victim.Run()) // otherwise the cluster ends its process only after 15 s
	awaitStatus(t, survivor, "the backup counts as interrupted", func(s backupStatus) bool {
		return s.Running == nil && s.Failure != nil && strings.Contains(s.Failure.Error, "interrupted")
	})
	expectOutput(t, 1, append([]string{"restore", "--check", "--backup", "latest"}, s3.Args()...), "no such backup")

	s3.Stop()
	for _, n := range []*harness.Node{victim, survivor} {
		n.Kill()
		n.Args = []string{"--backup-interval", "1s"}
	}

	must(t, cluster.RunAll(victim, survivor))
	awaitStatus(t, survivor, "a scheduled backup fails", func(s backupStatus) bool {
		return s.Failure != nil && strings.Contains(s.Failure.Error, "unavailable")
	})

	s3.Start()
	s := awaitStatus(t, survivor, "a scheduled backup succeeds", func(s backupStatus) bool { return s.Success != nil })
	if s.Success.Node == "2" {
		victim, survivor = survivor, victim
	}
	victim.Kill()

	awaitStatus(t, survivor, "the other node continues the schedule", func(now backupStatus) bool {
		return now.Success != nil && now.Success.Node != s.Success.Node
	})
	expectOutput(t, 0, append([]string{"restore", "--check", "--backup", "latest"}, s3.Args()...), "is intact")

	metrics := survivor.Metrics(t)
	for _, name := range []string{
		"trivium_backup_last_success_timestamp_seconds",
		"trivium_backup_failures_total",
		"trivium_backup_interval_seconds",
	} {
		if !regexp.MustCompile(`(?m)^` + name + ` [1-9]`).MatchString(metrics) {
			t.Errorf("%s is missing or 0", name)
		}
	}

	shown := metrics + survivor.Output() + expectOutput(t, 0, append([]string{"config", "show"}, s3.Args()...))
	if strings.Contains(shown, s3server.SecretKey) || strings.Contains(shown, s3server.AccessKey) {
		t.Error("the log, the metrics or the settings show the credentials")
	}
}
