package leader

import (
	"bytes"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store"
)

// corruptFixture is a corruption log with a fake clock.
type corruptFixture struct {
	corruptRanges
	out bytes.Buffer
	log zerolog.Logger
	at  time.Time
}

func newCorruptFixture() *corruptFixture {
	d := &corruptFixture{at: time.Unix(1000, 0)}
	d.log = zerolog.New(&d.out)
	d.now = func() time.Time { return d.at }
	return d
}

// wantRecorded reports unreadable offsets and checks whether they are declared lost.
func (d *corruptFixture) wantRecorded(t *testing.T, topic *kernel.Topic, bad store.CorruptRange, lost bool) {
	t.Helper()
	if got := d.record(&d.log, topic, 2, bad, false); got != lost {
		t.Errorf("%+v: lost %v", bad, got)
	}
}

// TestCorruptionIsReported checks that each corrupt range is logged once and stays in the
// metrics, and that the number of ranges is bounded.
func TestCorruptionIsReported(t *testing.T) {
	d, orders := newCorruptFixture(), &kernel.Topic{ID: kernel.TopicID{1}, Name: "orders"}
	d.wantRecorded(t, orders, store.CorruptRange{First: 15, Last: 19}, false)
	d.wantRecorded(t, orders, store.CorruptRange{First: 10, Last: 19}, false)
	if s := d.out.String(); strings.Count(s, "\n") != 1 || !strings.Contains(s, `"topic":"orders","topic_id":"01000000000000000000000000000000","partition":2,"first":15,"last":19`) {
		t.Fatal(s)
	}
	ch := make(chan prometheus.Metric, 2)
	d.collect(ch)
	if m := (<-ch).Desc(); m != descCorrupt || d.list[0].first != 10 {
		t.Fatal(m, d.list)
	}
	for i := range int64(2 * maxCorruptRanges) {
		d.wantRecorded(t, orders, store.CorruptRange{First: 10 * i, Last: 10*i + 1}, false)
	}
	if len(d.list) != maxCorruptRanges {
		t.Fatalf("%d ranges", len(d.list))
	}
}

// TestCorruptRecordsAreDeclaredLost checks that corrupt data is lost at the second read
// and adjacent corruption at the first, and unreadable data after three spaced retries.
// Data that another node may have, or of another topic, is not lost.
func TestCorruptRecordsAreDeclaredLost(t *testing.T) {
	d, topic := newCorruptFixture(), &kernel.Topic{ID: kernel.TopicID{1}, Name: "t"}
	wrong := store.CorruptRange{First: 10, Last: 19, Permanent: true, Alone: true}
	d.wantRecorded(t, topic, wrong, false)
	d.wantRecorded(t, topic, wrong, true)
	d.wantRecorded(t, topic, store.CorruptRange{First: 20, Last: 29, Permanent: true, Alone: true}, true)
	d.wantRecorded(t, topic, store.CorruptRange{First: 12, Last: 19, Permanent: true, Alone: true}, true)
	d.wantRecorded(t, topic, store.CorruptRange{First: 31, Last: 39, Permanent: true, Alone: true}, false)
	d.wantRecorded(t, &kernel.Topic{ID: kernel.TopicID{2}, Name: "t"}, wrong, false)
	if r := d.list[0]; r.first != 10 || r.last != 29 {
		t.Errorf("%+v", r)
	}

	unread := store.CorruptRange{First: 50, Last: 59, Alone: true}
	for _, lost := range []bool{false, false, true} {
		d.wantRecorded(t, topic, unread, lost)
		d.wantRecorded(t, topic, unread, lost)
		d.at = d.at.Add(corruptReadPause)
	}
	d.wantRecorded(t, topic, store.CorruptRange{First: 60, Last: 69, Alone: true}, false) // retried separately

	elsewhere := store.CorruptRange{First: 90, Last: 99, Permanent: true}
	for range 5 {
		d.wantRecorded(t, topic, elsewhere, false)
		d.at = d.at.Add(corruptReadPause)
	}
}
