package pattern

import (
	"errors"
	"runtime"
	"strings"
	"testing"
)

func TestMatch(t *testing.T) {
	for _, tc := range []struct {
		expr, name string
		want       bool
	}{
		{`^orders\.`, "orders.new", true},
		{`^(?!amq\.).*`, "orders", true},
		{`^(?!amq\.).*`, "amq.topic", false},
		{`(?<!\.dlq)$`, "orders.dlq", false},
		{`^(?=.*eu)[[:alpha:]]+$`, "neutral", true},
		{`^(\w+)\.\1$`, "a.a", true},
		{`^(?!x)a$`, "a\n", false},
	} {
		p, err := Compile(tc.expr)
		if err != nil {
			t.Fatalf("Compile(%q): %v", tc.expr, err)
		}
		if got, _ := p.Match(tc.name); got != tc.want {
			t.Errorf("%q matches %q: got %v, want %v", tc.expr, tc.name, got, tc.want)
		}
	}
}

func TestExponentialMatchIsAborted(t *testing.T) {
	p, err := Compile(`^(?!x)(a|aa?)+\1$`)
	if err != nil {
		t.Fatal(err)
	}
	before := Timeouts()
	if matched, aborted := p.Match(strings.Repeat("a", 200) + "!"); matched || !aborted || Timeouts() != before+1 {
		t.Errorf("Match = %v, %v with %d timeouts; want false, true with 1", matched, aborted, Timeouts()-before)
	}
}

func TestLargeProgramsAreRefused(t *testing.T) {
	for _, expr := range []string{
		"(?:" + strings.Repeat("ab", 1600) + "){1000}",
		"(?!x)(?:" + strings.Repeat("ab", 1600) + "){1000}",
		"(?:abcdefghijklmnop){1000}",
		strings.Repeat(`\pL`, 1000),
		"a{2000000000}",
		"(?!x)(?:(?:a{1000}){1000}){1000}",
		"(?x)(?:(?:a{1000}) {1000}) {1000}",
	} {
		if _, err := Compile(expr); !errors.Is(err, ErrTooLarge) {
			t.Errorf("Compile(%.40q): got %v, want ErrTooLarge", expr, err)
		}
		if _, err := Check(expr); !errors.Is(err, ErrTooLarge) {
			t.Errorf("Check(%.40q): got %v, want ErrTooLarge", expr, err)
		}
	}
}

func TestSizeCoversMemory(t *testing.T) {
	var optional, distant strings.Builder
	for i := range 100 {
		optional.WriteString(string(rune(0x100+2*i)) + "?")
		distant.WriteRune(rune(0x100 * (i + 1)))
	}
	for _, expr := range []string{
		`^orders\.`, `^(?!amq\.).*`, `^[a-z]{1,1000}$`, `^\pL{1,255}$`, `(?:abcdefg){1000}`, `(?!x)a{20000}`, `a{40000}(?!x)`,
		`^(?!x)[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}$`,
		strings.Repeat("ab", 2048), strings.Repeat(`\pL`, 30), strings.Repeat(`[ab]c`, 800), strings.Repeat("(a|)", 500),
		"^" + optional.String() + "$", "^" + strings.Repeat("(", 400) + `\pL` + strings.Repeat(")", 400) + "$",
		"(?!x)" + strings.Repeat(`\pL\w`, 800), "(?!x)" + strings.Repeat(`(a|bc)*`, 500), distant.String() + "(?!x)",
		"(?i)(?!x)" + strings.Repeat(`a.`, 2000),
	} {
		patterns := make([]*Pattern, 8)
		before := heapBytes()
		for i := range patterns {
			var err error
			if patterns[i], err = Compile(expr); err != nil {
				t.Fatalf("Compile(%.40q): %v", expr, err)
			}
		}

		if got := (heapBytes() - before) / len(patterns); got > patterns[0].Size()*3/2 {
			t.Errorf("%.40q holds %d bytes, want about its Size of %d or less", expr, got, patterns[0].Size())
		}
		runtime.KeepAlive(patterns)
	}
}

func heapBytes() int {
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int(m.HeapAlloc)
}
