package standby

import (
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/failures/cluster/clustertest"
	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/harness/s3server"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

const tieredJobs = 240 // beyond the log, so that a new replica needs the objects

// startTiered returns sites whose queue "jobs" is mostly in the bucket. The bucket refuses to copy segments, which
// stands for a history whose copy to the folder of a new cluster ID takes days.
func startTiered(t *testing.T, args ...string) *sites {
	s3 := s3server.Start(t)
	endpoint, err := url.Parse(s3.Endpoint)
	harness.Must(t, err)
	forward := httputil.NewSingleHostReverseProxy(endpoint)
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("X-Amz-Copy-Source") != "" && strings.Contains(r.URL.Path, "/segments/") {
			w.WriteHeader(http.StatusForbidden)
			return
		}
		forward.ServeHTTP(w, r)
	}))
	t.Cleanup(proxy.Close)

	config := single
	config.Args = slices.Concat(flushesOften.Args, args, []string{
		"--object-store-bucket", s3server.Bucket, "--object-store-endpoint", proxy.URL,
		"--tiered-storage-enabled", "--tiered-storage-local-retention", "0s",
	})
	s := startSites(t, config)
	fill(t, s.first.Addresses, "jobs", tieredJobs, large, nil)
	s.catchUp()
	wait.AtLeast(s.patient, "the standby's evicted segments", 8, func() int { return len(clustertest.Files(t, s.standby, ".runs")) })
	return s
}

// wantTieredJobs consumes the queue. basic.get would not wait for the bucket.
func wantTieredJobs(t *testing.T, n *harness.Node) {
	t.Helper()
	_, ch := n.DialAMQP(t)
	deliveries, err := ch.Consume("jobs", "", true, false, false, false, nil)
	harness.Must(t, err)
	for number := range tieredJobs {
		if got, want := harness.Receive(t, deliveries).MessageId, message(number, 0).MessageId; got != want {
			t.Fatalf("got message %q, want %q", got, want)
		}
	}
}

func TestNodeThatJoinsAfterAPromotionReadsTheFormerFolder(t *testing.T) {
	s := startTiered(t)
	switchTo(t, s.standby, s.first)
	s.first.Removed = true

	added := s.Add("--join", s.standby.Peers)
	wait.NoError(s.patient, "the new node leads", func() error { return added.LeadGroup(harness.HomeGroup) })

	wantTieredJobs(t, added)
}

func TestBackupAndSwitchBackReadTheFormerFolder(t *testing.T) {
	s := startTiered(t)
	switchTo(t, s.standby, s.first)

	file := filepath.Join(t.TempDir(), "backup.tar")
	if out, code := harness.Command(t, patience, "backup", "--url", "http://"+s.standby.HTTP, "--file", file); code != 0 {
		t.Errorf("backup after the promotion = %d, want 0:\n%s", code, out)
	}

	back := s.NewStandby("--node-id", "1", "--join", s.standby.Peers)
	harness.Must(t, back.Run())
	harness.Must(t, s.standby.WaitStandby(patience))
	switchTo(t, back, s.standby)
	wantTieredJobs(t, back)
}

func TestOperatorIsWarnedOfWhatCouldHarmAPromotion(t *testing.T) {
	s := startTiered(t, "--tiered-storage-delete-delay", "4s")

	s.standby.Kill()
	wait.Contains(s.patient, "the status", "tiered_storage.delete_delay is 4s", s.status)
	if out, _ := promote(t, s.standby); !strings.Contains(out, "only in the bucket") || strings.Contains(out, "lacks segment files") {
		t.Errorf("promote of the stopped standby printed %q, want unchecked objects and no lost files", out)
	}

	cert, key := harness.NewAuthority(t).ServerUntil("broker", time.Now().Add(24*time.Hour))
	s.standby.Args = append(s.standby.Args,
		"--cluster-replication-factor", "5", "--tls-cert", cert, "--tls-key", key, "--amqp-tls-listen", "127.0.0.1:0")
	harness.Must(t, s.standby.Run())
	wait.Contains(s.patient, "the status", "one of its certificates is valid only until", s.status)
	wait.Contains(s.patient, "the status", "cluster.replication_factor", s.status)
}
