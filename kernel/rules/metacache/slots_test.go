package metacache

import (
	"fmt"
	"testing"
)

func TestSlotsAreStableAndSpreadSequentialIDs(t *testing.T) {
	// The XXH64 hashes of these IDs are 0xef46db3751d8e999 and 0x44bc2cf5ad770999.
	for _, id := range []string{"", "abc"} {
		if got := SlotOf(id); got != 0x99 {
			t.Errorf("slot of %q: got %#x, want 0x99", id, got)
		}
	}

	const each = 400
	var counts [SlotCount]int
	for i := range each * SlotCount {
		counts[SlotOf(fmt.Sprint("dev-", i))]++
	}
	for slot, n := range counts {
		if n < each*3/4 || n > each*5/4 {
			t.Errorf("IDs in slot %d: got %d, want about %d", slot, n, each)
		}
	}
}
