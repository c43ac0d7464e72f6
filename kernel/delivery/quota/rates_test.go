package quota

import (
	"math"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/kernel/delivery/quota/quotapb"
)

func TestFairShare(t *testing.T) {
	inf := math.Inf(1)
	for _, c := range []struct{ demands, want []float64 }{
		{[]float64{0}, []float64{90}},
		{[]float64{inf, inf, inf}, []float64{30, 30, 30}},
		{[]float64{inf, 10, inf}, []float64{40, 10, 40}},
		{[]float64{inf, 0}, []float64{90, 0}},
		{[]float64{50, 10}, []float64{65, 25}},
		{[]float64{80, 35, 5}, []float64{50, 35, 5}},
	} {
		for i, own := range c.demands {
			others := append(append([]float64(nil), c.demands[:i]...), c.demands[i+1:]...)
			if got := fairShare(90, own, others); got != c.want[i] {
				t.Errorf("share of node %d with demands %v: got %v, want %v", i, c.demands, got, c.want[i])
			}
		}
	}
}

// simulatedNode has one publisher, which wants to publish batches of a size at a rate.
type simulatedNode struct {
	rates      *rates
	want, size float64

	waiting      *bucket
	ticket, sent float64
}

func (n *simulatedNode) step(limit int64, now time.Time, elapsed time.Duration) {
	for n.sent < n.want*elapsed.Seconds() {
		if n.waiting == nil {
			b := n.rates.bucket(rateKey{}, limit, now)
			ticket, ready, _ := b.take(n.size, now)
			if ready {
				n.sent += n.size
				continue
			}
			n.waiting = b
			n.ticket = ticket
		}

		if n.waiting.poll(n.ticket, n.size, now) > 0 {
			return
		}
		n.waiting = nil
		n.sent += n.size
	}
}

func TestNodesTogetherKeepToTheRate(t *testing.T) {
	const limit, flood, duration = 1000, 1e9, time.Minute
	for name, c := range map[string]struct{ want, size, gets [3]float64 }{
		"one floods":        {[3]float64{flood, 0, 0}, [3]float64{1, 1, 1}, [3]float64{1000, 0, 0}},
		"all flood":         {[3]float64{flood, flood, flood}, [3]float64{1, 10, 200}, [3]float64{333, 333, 333}},
		"two are moderate":  {[3]float64{flood, 100, 200}, [3]float64{1, 1, 1}, [3]float64{700, 100, 200}},
		"uneven but within": {[3]float64{800, 100, 5}, [3]float64{1, 1, 1}, [3]float64{800, 100, 5}},
	} {
		t.Run(name, func(t *testing.T) {
			var nodes [3]simulatedNode
			for i := range nodes {
				nodes[i] = simulatedNode{rates: newRates(), want: c.want[i], size: c.size[i]}
				nodes[i].rates.nodes.Store(3)
			}

			begin := time.Now()
			for elapsed := time.Duration(0); elapsed < duration; elapsed += 5 * time.Millisecond {
				now := begin.Add(elapsed)
				for i := range nodes {
					nodes[i].step(limit, now, elapsed)
					if (elapsed+time.Duration(i)*50*time.Millisecond)%interval != 0 {
						continue
					}
					demands, _ := nodes[i].rates.share(now)
					for j := range nodes {
						if j != i {
							nodes[j].rates.receive(&quotapb.Announcement{Process: uint32(i), Demands: demands}, now)
						}
					}
				}
			}

			for i := range nodes {
				if got := nodes[i].sent / duration.Seconds(); math.Abs(got-c.gets[i]) > 0.05*c.gets[i] {
					t.Errorf("rate of node %d: got %.0f, want %.0f within 5%%", i, got, c.gets[i])
				}
			}
		})
	}
}

func TestCanceledTicketCostsNothing(t *testing.T) {
	now := time.Now()
	b := newBucket(10, competition{nodes: 1}, now)

	b.take(20, now)
	before := b.backlog(now)
	if _, ready, _ := b.take(1e6, now); ready {
		t.Fatal("a ticket was ready although the bucket is in debt")
	}

	b.cancel(1e6)
	if got := b.backlog(now); got != before {
		t.Errorf("backlog after the cancellation: got %v, want %v", got, before)
	}
}

func TestIdleBucketIsDroppedButOneInDebtIsNot(t *testing.T) {
	r, now := newRates(), time.Now()
	idle, indebted := rateKey{Subject: Subject{User: "idle"}}, rateKey{Subject: Subject{User: "indebted"}}
	r.bucket(idle, 10, now).take(1, now)
	r.bucket(indebted, 10, now).take(1000, now)
	for elapsed := interval; elapsed < 3*idleTime; elapsed += interval {
		r.share(now.Add(elapsed))
	}

	if r.buckets[idle] != nil || r.buckets[indebted] == nil {
		t.Errorf("got buckets %v, want only that of %v", r.buckets, indebted)
	}
}
