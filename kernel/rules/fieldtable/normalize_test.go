package fieldtable

import (
	"bytes"
	"testing"
)

func TestNormalizeChangesTagsAtEveryDepthAndNoValue(t *testing.T) {
	const number = int64(0x4c4c4c4c4c4c4c4c) // each byte is an L
	want := Encode(Table{
		{Name: "L", Value: "LLLLLLLLL"},
		{Name: "n", Value: number},
		{Name: "x-death", Value: Array{Table{{Name: "count", Value: number}, {Name: "a", Value: Array{true, number, false}}}}},
		{Name: "last", Value: number},
	})
	table := bytes.ReplaceAll(want, []byte("lLLLLLLLL"), []byte("LLLLLLLLL"))
	table = bytes.ReplaceAll(table, []byte("t\x01"), []byte("t\xff"))

	allocations := testing.AllocsPerRun(1, func() { Normalize(table) })

	if !bytes.Equal(table, want) || allocations != 0 {
		t.Errorf("got %q with %v allocations, want %q with none", table, allocations, want)
	}
}
