package kafka

import (
	"slices"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

func TestItemsOfARequestShareTheirWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var items, want []string
		for i := range 2 * concurrentItems {
			items = append(items, strconv.Itoa(i))
			want = append(want, "deleted "+strconv.Itoa(i))
		}
		items, want = slices.Insert(items, 1, "0"), slices.Insert(want, 1, "missing 0")
		var deleted sync.Map

		begin := time.Now()
		got := mapItems(items, itself, func(name *string) string {
			_, isMissing := deleted.Load(*name)
			<-time.After(time.Second)
			deleted.Store(*name, true)
			if isMissing {
				return "missing " + *name
			}
			return "deleted " + *name
		})

		if !slices.Equal(got, want) {
			t.Errorf("answers: got %q, want %q", got, want)
		}
		if took := time.Since(begin); took != 3*time.Second {
			t.Errorf("time: got %v, want two full rounds and the repeat, 3s", took)
		}
	})
}
