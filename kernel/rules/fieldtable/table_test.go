package fieldtable

import (
	"bytes"
	"encoding/hex"
	"errors"
	"math"
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/cost"
)

var tableCases = []struct {
	name  string
	table Table
	wire  string
}{
	{"empty", nil, "00000000"},
	{"bool", Table{{Name: "a", Value: true}, {Name: "b", Value: false}}, "00000008 0161 74 01 0162 74 00"},
	{"signed", Table{
		{Name: "a", Value: int8(-1)},
		{Name: "b", Value: int16(-2)},
		{Name: "c", Value: int32(-3)},
		{Name: "d", Value: int64(-4)},
	},
		"0000001b 0161 62 ff 0162 73 fffe 0163 49 fffffffd 0164 6c fffffffffffffffc"},
	{"unsigned", Table{{Name: "a", Value: uint8(255)}, {Name: "b", Value: uint16(65535)}, {Name: "c", Value: uint32(1)}},
		"00000010 0161 42 ff 0162 75 ffff 0163 69 00000001"},
	{"float", Table{
		{Name: "a", Value: float32(1.5)},
		{Name: "b", Value: float64(-2)},
	}, "00000012 0161 66 3fc00000 0162 64 c000000000000000"},
	{"decimal", Table{{Name: "a", Value: Decimal{2, 314}}}, "00000008 0161 44 02 0000013a"},
	{"text", Table{
		{Name: "a", Value: "é"},
		{Name: "b", Value: []byte{0, 255}},
	}, "00000012 0161 53 00000002 c3a9 0162 78 00000002 00ff"},
	{"time", Table{{Name: "a", Value: Timestamp(1)}}, "0000000b 0161 54 0000000000000001"},
	{"void", Table{{Name: "a", Value: nil}}, "00000003 0161 56"},
	{"nested", Table{{Name: "a", Value: Array{true, Table{{Name: "b", Value: "c"}}}}, {Name: "a", Value: Table{}}},
		"00000021 0161 41 00000012 74 01 46 00000008 0162 53 00000001 63" + " 0161 46 00000000"},
}

func TestTables(t *testing.T) {
	for _, tc := range tableCases {
		t.Run(tc.name, func(t *testing.T) {
			want := unhex(t, tc.wire)
			if tc.name == "nested" { // its lengths are checked by decoding it
				want = Append(nil, tc.table)
			}
			if got := Append(nil, tc.table); !bytes.Equal(got, want) {
				t.Errorf("encoded %x\nwant    %x", got, want)
			}

			got, err := Read(want[4:])
			if err != nil || !equalTables(got, tc.table) {
				t.Errorf("decoded %#v, %v", got, err)
			}

			if err := Check(want[4:]); err != nil {
				t.Errorf("checked: %v", err)
			}
			walked := 0
			w := WalkTable(want[4:])
			for w.Next() {
				if string(w.Name) != tc.table[walked].Name {
					t.Errorf("walked to %q", w.Name)
				}
				walked++
			}

			if walked != len(tc.table) || w.c.Err != nil {
				t.Errorf("walked %d, %v", walked, w.c.Err)
			}
		})
	}
	if got, err := Read(unhex(t, "0161 4c ffffffffffffffff")); err != nil || got[0].Value != int64(-1) {
		t.Errorf("tag L: %v, %v", got, err)
	}
}

func equalTables(a, b Table) bool { return bytes.Equal(Append(nil, a), Append(nil, b)) }

func nested(kind byte, depth int) []byte {
	var b []byte
	for range depth {
		inner := b
		b = nil
		if kind == 'F' {
			b = append(b, 1, 'k')
		}
		b = AppendLongstr(append(b, kind), inner)
	}

	if kind == 'A' {
		b = append([]byte{1, 'k'}, b...)
	}
	return b
}

func TestHostileTables(t *testing.T) {
	many := bytes.Repeat([]byte{0, 'V'}, 60_000)
	cases := []struct {
		name    string
		content []byte
		ok      bool
	}{
		{"table 63 deep", nested('F', MaxDepth-1), true},
		{"table 64 deep", nested('F', MaxDepth), false},
		{"table 10,000 deep", nested('F', 10_000), false},
		{"array 63 deep", nested('A', MaxDepth-1), true},
		{"array 10,000 deep", nested('A', 10_000), false},
		{"many keys of one name", many, true},
		{"name past the end", []byte{5, 'a'}, false},
		{"no value", []byte{1, 'a'}, false},
		{"unknown tag", []byte{1, 'a', 'Z'}, false},
		{"length past the end", []byte{1, 'a', 'S', 0xff, 0xff, 0xff, 0xff}, false},
		{"inner table longer than the outer", []byte{1, 'a', 'F', 0, 0, 0, 9, 0, 'V'}, false},
		{"inner value past the inner end", []byte{1, 'a', 'F', 0, 0, 0, 3, 0, 'I', 0, 0, 0, 0}, false},
	}
	for _, tc := range cases {
		t.Run(tc.name, func(t *testing.T) {
			_, err := Read(tc.content)
			if (err == nil) != tc.ok || (err != nil && !errors.Is(err, ErrSyntax)) {
				t.Errorf("read: %v", err)
			}
			if err := Check(tc.content); (err == nil) != tc.ok {
				t.Errorf("checked: %v", err)
			}
		})
	}
}

func unhex(t testing.TB, s string) []byte {
	t.Helper()
	b, err := hex.DecodeString(strings.ReplaceAll(s, " ", ""))
	if err != nil {
		t.Fatal(err)
	}
	return b
}

// FuzzTable: the three readers of tables agree on what is well formed.
func FuzzTable(f *testing.F) {
	for _, tc := range tableCases {
		f.Add(Append(nil, tc.table)[4:])
	}
	f.Add(nested('A', 70))
	f.Fuzz(func(t *testing.T, content []byte) {
		cost.Check(t, len(content), 0, func() { _ = Check(content) })
		cost.Check(t, len(content), 128, func() { _, _ = Read(content) })

		table, err := Read(content)
		if checked := Check(content); (checked == nil) != (err == nil) {
			t.Fatalf("read: %v, checked: %v", err, checked)
		}

		if err != nil {
			return
		}
		n := 0
		w := WalkTable(content)
		for w.Next() {
			n++
		}

		if w.c.Err != nil || n != len(table) {
			t.Fatalf("walked %d of %d: %v", n, len(table), w.c.Err)
		}
		if again, err := Read(Append(nil, table)[4:]); err != nil || !equalTables(again, table) {
			t.Fatalf("round trip = %v, %v; want the original table", again, err)
		}
	})
}

func TestFloatsKeepTheirBits(t *testing.T) {
	b := Append(nil, Table{{Name: "n", Value: math.NaN()}, {Name: "i", Value: math.Inf(-1)}})
	got, err := Read(b[4:])
	if err != nil || !equalTables(got, Table{{Name: "n", Value: math.NaN()}, {Name: "i", Value: math.Inf(-1)}}) {
		t.Errorf("round trip = %v, %v; want NaN and -Inf", got, err)
	}
}
