package bench

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/ledger"
)

// BenchmarkGrowth grows one filled node to three and six. It reports the longest wait of any client, whose
// mark is 3 s. It then publishes through every node in turn, and reports the busiest node's share of the
// bytes sent, whose mark is 25 %.
func BenchmarkGrowth(b *testing.B) {
	g := ledger.StartGrowth(b, ledger.FullNode)
	begun := time.Now()
	for _, size := range []int{3, 6} {
		g.Resize(size)
		g.AwaitRest()
	}

	b.ReportMetric(time.Since(begun).Seconds(), "s-to-rest")
	var longest time.Duration
	var waits []string
	for _, r := range g.Ledger.Finish() {
		longest = max(longest, r.Longest)
		waits = append(waits, fmt.Sprint(r.Kind, " ", r.Longest.Round(100*time.Millisecond)))
		if len(r.Errors) > 0 || r.Repeats > 0 || r.TimedOut {
			b.Errorf("%s: got errors %v, %d repeats and timeout %v, want none", r.Kind, r.Errors, r.Repeats, r.TimedOut)
		}
	}

	b.Log("longest waits:", strings.Join(waits, "; ")) // a benchmark prints only ten lines
	b.ReportMetric(longest.Seconds(), "s-longest-wait")

	nodes := g.Cluster.Nodes
	sent, total := make([]int64, len(nodes)), int64(0)
	for i, n := range nodes {
		sent[i] = -n.SentBytes()
	}
	for _, n := range nodes {
		g.Publish(n, 2)
	}
	harness.Must(b, g.Cluster.WaitHealthy(recoveryLimit))
	for i, n := range nodes {
		sent[i] += n.SentBytes()
		total += sent[i]
	}

	if total > 0 {
		b.ReportMetric(100*float64(slices.Max(sent))/float64(total), "%-sent-by-busiest")
	}
}
