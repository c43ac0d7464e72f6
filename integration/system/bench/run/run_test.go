package main

import (
	"os"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trivium-mq/trivium/integration/system/bench/page"
	"github.com/trivium-mq/trivium/integration/system/bench/results"
)

const repository = "../../../.."

func TestPartWaitsForAnIdleMachine(t *testing.T) {
	for busy, want := range map[time.Duration]bool{0: true, idlePatience / 2: true, 2 * idlePatience: false} {
		synctest.Test(t, func(t *testing.T) {
			begin := time.Now()
			err := awaitIdle(t.Context(), func() time.Duration { return min(time.Since(begin), busy) })
			if got := err == nil; got != want || (got && time.Since(begin) < busy) {
				t.Errorf("one core is busy for %v: got %v after %v, want idle = %v", busy, err, time.Since(begin), want)
			}
		})
	}
}

func TestDefaultRunHasEachPartOfTheDataFile(t *testing.T) {
	file, err := results.Load(repository)
	if err != nil {
		t.Fatal(err)
	}
	chosen, err := selectParts("")
	if err != nil {
		t.Fatal(err)
	}

	measured := 0
	for _, p := range chosen {
		if file.Part(p.name) != nil {
			measured++
		} else if !slices.Contains(page.MayBeMissing, p.name) {
			t.Errorf("got no figures of the part %s in %s", p.name, results.Path)
		}
	}

	if len(file.Parts) != measured {
		t.Errorf("got %d parts in %s, want %d", len(file.Parts), results.Path, measured)
	}
}

func TestPageNamesEachPart(t *testing.T) {
	text, err := os.ReadFile(repository + "/docs/reference/benchmarks.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, p := range parts {
		if !strings.Contains(string(text), "`"+p.name+"`") {
			t.Errorf("the benchmarks page does not name the part %s", p.name)
		}
	}
}

func TestOnlyUnchangedPartsOfThePageAreSaved(t *testing.T) {
	onPage, other := parts[0], parts[len(parts)-1]
	for _, c := range []struct {
		s    session
		p    part
		want bool
	}{
		{session{}, onPage, true},
		{session{}, other, false},
		{session{baseline: "old"}, onPage, false},
		{session{args: []string{"-seconds", "1"}}, onPage, false},
	} {
		if got := c.s.saves(c.p); got != c.want {
			t.Errorf("%+v saves %s: got %v, want %v", c.s, c.p.name, got, c.want)
		}
	}
}
