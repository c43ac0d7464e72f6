package rest

import (
	"cmp"
	"slices"
	"testing"

	"pgregory.net/rapid"
)

func TestSortRangeAgreesWithACompleteSort(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		rows := rapid.SliceOfN(rapid.IntRange(0, 50), 0, 300).Draw(t, "rows")
		from := rapid.IntRange(0, len(rows)).Draw(t, "from")
		to := from + rapid.IntRange(0, 100).Draw(t, "size")
		want := slices.Sorted(slices.Values(rows))

		SortRange(rows, from, to, cmp.Compare[int])

		to = min(to, len(rows))
		if !slices.Equal(rows[from:to], want[from:to]) {
			t.Fatalf("range: got %v, want %v", rows[from:to], want[from:to])
		}
		slices.Sort(rows)
		if !slices.Equal(rows, want) {
			t.Fatalf("all rows: got %v, want %v", rows, want)
		}
	})
}

func TestSortRangeOfALongList(t *testing.T) {
	const length = 5000
	for _, r := range [][2]int{{0, 100}, {100, 200}, {2450, 2550}, {4900, 5100}, {1, length - 1}} {
		rows := make([]int, length)
		for i := range rows {
			rows[i] = i * 7919 % length // a permutation
		}

		SortRange(rows, r[0], r[1], cmp.Compare[int])

		for i := r[0]; i < min(r[1], length); i++ {
			if rows[i] != i {
				t.Fatalf("range %v: got %d at position %d, want %d", r, rows[i], i, i)
			}
		}
	}
}
