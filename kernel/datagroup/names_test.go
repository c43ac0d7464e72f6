package datagroup

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/kernel"
)

func TestNamesAndUnmatchedReachOtherNodes(t *testing.T) {
	namesOf := func(i int64) []kernel.InboxName {
		return []kernel.InboxName{{Name: fmt.Sprint("dev/", i/2)}, {Name: strings.Repeat("\xff", 200), Plain: true}}[:i%3]
	}
	c := newCluster(t)

	c.leadWith(group1, 0, func(a *Append, done kernel.Completion, token uint64) error {
		i := a.Record.Timestamp
		if !slices.Equal(a.Names, namesOf(i)) {
			t.Errorf("append %d arrived with the names %v, want %v", i, a.Names, namesOf(i))
		}
		done.Completed(token, kernel.Result{Offset: -1, Unmatched: i%4 > 1})
		done.Flush()
		return nil
	})

	var out outcomes
	for i := range int64(100) {
		r := &kernel.Record{Timestamp: i, Value: make([]byte, i%5/4*kernel.LargeDelivery)}
		if err := c.nodes[1].Group(group1).Append(&Append{
			Targets: testTargets,
			Record:  r,
			Names:   namesOf(i),
		}, &out, uint64(i)); err != nil {
			t.Fatal(err)
		}
	}

	for i, res := range out.await(t, 100) {
		if want := i%4 > 1; res.Unmatched != want {
			t.Errorf("append %d: Unmatched = %v, want %v", i, res.Unmatched, want)
		}
	}
}

func TestDecodeNamesRefusesTruncatedInput(t *testing.T) {
	b := AppendNames(nil, []kernel.InboxName{{Name: strings.Repeat("n", 100)}})
	for n := 1; n < len(b); n++ {
		if names, err := DecodeNames(b[:n]); err == nil {
			t.Errorf("decoding %d of %d bytes gave %v, want an error", n, len(b), names)
		}
	}
}
