package pattern

import (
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
