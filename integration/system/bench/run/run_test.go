package main

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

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

	for _, p := range chosen {
		if file.Part(p.name) == nil {
			t.Errorf("got no figures of the part %s in %s", p.name, results.Path)
		}
	}
	if len(file.Parts) != len(chosen) {
		t.Errorf("got %d parts in %s, want %d", len(file.Parts), results.Path, len(chosen))
	}
}

func TestDocsNameEachPart(t *testing.T) {
	text, err := os.ReadFile(repository + "/docs/internals/testing.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, p := range parts {
		if !strings.Contains(string(text), "`"+p.name+"`") {
			t.Errorf("testing.md does not name the part %s", p.name)
		}
	}
}

func TestOnlyUsualRunsOfOneBuildAreSaved(t *testing.T) {
	onPage, other := parts[0], parts[len(parts)-1]
	thisBuild, otherBuild := currentSetting(), results.Setting{Commit: "other"}
	for _, c := range []struct {
		name       string
		s          session
		p          part
		saved      results.Setting
		isComplete bool
		want       bool
	}{
		{"a part of the saved build", session{runs: 3}, onPage, thisBuild, false, true},
		{"a part of another build", session{runs: 3}, onPage, otherBuild, false, false},
		{"all parts of another build", session{runs: 3}, onPage, otherBuild, true, true},
		{"a part that is not on the page", session{runs: 3}, other, thisBuild, false, false},
		{"too few runs", session{runs: 2}, onPage, thisBuild, true, false},
		{"a baseline", session{runs: 3, baseline: "old"}, onPage, thisBuild, true, false},
		{"other flags", session{runs: 3, args: []string{"-seconds", "1"}}, onPage, thisBuild, true, false},
	} {
		c.s.root = t.TempDir()
		file := results.File{Setting: c.saved, Parts: []results.Part{{Name: "saved"}}}
		err := os.MkdirAll(filepath.Join(c.s.root, filepath.Dir(results.Path)), 0o755)
		if err = errors.Join(err, file.Save(c.s.root), c.s.openFile(c.isComplete)); err != nil {
			t.Fatal(err)
		}

		if got := c.s.saves(c.p); got != c.want {
			t.Errorf("%s is saved: got %v, want %v", c.name, got, c.want)
		}
		if c.want && c.isComplete == (c.s.file.Part("saved") != nil) {
			t.Errorf("%s: got the parts %v; only a run of all parts must replace the saved ones", c.name, c.s.file.Parts)
		}
	}
}

func TestPartThatIgnoresTheBaselineIsNoticed(t *testing.T) {
	ours, baseline := results.Cell{Broker: results.Trivium}, results.Cell{Broker: results.Baseline}
	for _, c := range []struct {
		name     string
		baseline string
		cells    []results.Cell
		want     bool
	}{
		{"no baseline was asked for", "", []results.Cell{ours}, false},
		{"both builds were measured", "old", []results.Cell{ours, baseline}, false},
		{"one build was measured", "old", []results.Cell{ours}, true},
		{"nothing was measured", "old", nil, true},
	} {
		s := session{baseline: c.baseline}
		if got := s.lacksBaseline(c.cells); got != c.want {
			t.Errorf("%s: got %v, want %v", c.name, got, c.want)
		}
	}
}
