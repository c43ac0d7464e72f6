// Command run is `make bench`. It measures the parts that it is asked for, one after the other, and saves each in the
// data file as soon as it has ended. Once that file has all parts, it writes the figures of the pages. It runs in the root
// of the repository.
//
// A run of all parts begins a new data file. A run of some adds to the file if the build and the machine are the same.
// Only a part that ran with its own flags, against the peers, on an idle machine is saved. A trial takes the same steps
// in a copy of the pages, and any other run only prints its figures.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/trivium-mq/trivium/integration/system/bench/page"
	"github.com/trivium-mq/trivium/integration/system/bench/results"
)

// fullRuns is the least number of runs whose figures are saved.
const fullRuns = 3

var (
	errBecameBusy      = errors.New("the machine became busy, so the figures are not saved")
	errBaselineIgnored = errors.New("it has not measured the baseline, so its figures do not compare the two builds")
)

// session is one call of the command.
type session struct {
	binary   string
	baseline string
	runs     int
	trial    bool
	args     []string // further flags of each part

	root     string // holds the data file and the pages
	setting  results.Setting
	file     *results.File // takes the figures; nil if they are only printed
	prepared map[*need][]string
}

func main() {
	s := &session{root: ".", prepared: map[*need][]string{}}
	only := flag.String("only", "",
		"parts, separated by commas; empty selects those of the page, and \"none\" only writes the pages")
	flag.StringVar(&s.binary, "bin", "bin/trivium", "the build to measure")
	flag.StringVar(&s.baseline, "baseline", "", "another build, which takes the place of the peers")
	flag.IntVar(&s.runs, "runs", fullRuns, "runs of each broker in each scenario")
	flag.BoolVar(&s.trial, "trial", false, "run tiny loads, also on a busy machine, and write to a temporary directory")
	flag.Parse()
	s.args = flag.Args()

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	err := s.run(ctx, *only)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "bench:", err)
		os.Exit(1)
	}
}

func (s *session) run(ctx context.Context, only string) error {
	chosen, err := selectParts(only)
	if err != nil {
		return err
	}
	if s.runs < 1 {
		return errors.New("the number of runs must be at least 1")
	}
	if s.trial {
		s.root, err = page.Copy(".")
		if err != nil {
			return err
		}
		defer fmt.Println("\nThe pages of this trial are in", s.root)
	}
	if len(chosen) == 0 {
		return page.Write(s.root)
	}

	if err := s.openFile(only == ""); err != nil {
		return err
	}

	var failed []string
	for _, p := range chosen {
		if ctx.Err() != nil {
			failed = append(failed, p.name)
			continue
		}

		fmt.Printf("\n== %s, at %s\n", p.name, time.Now().Format(time.TimeOnly))
		err := s.runPart(ctx, p)
		if errors.Is(err, errBecameBusy) { // a background job of the system must not leave a gap in a long run
			fmt.Printf("== %s runs once more: %v\n", p.name, err)
			err = s.runPart(ctx, p)
		}
		if err != nil {
			fmt.Printf("== %s has failed: %v\n", p.name, err)
			failed = append(failed, p.name)
		}
	}
	if len(failed) > 0 {
		return fmt.Errorf("%d of %d parts have failed or were not run; repeat them with ONLY=%s",
			len(failed), len(chosen), strings.Join(failed, ","))
	}
	if slices.ContainsFunc(chosen, s.saves) {
		return s.writePages()
	}
	return nil
}

// openFile decides which data file takes the figures, if any does.
func (s *session) openFile(isComplete bool) error {
	isUsualRun := s.baseline == "" && len(s.args) == 0 && (s.runs >= fullRuns || s.trial)
	if !isUsualRun {
		return nil
	}

	s.setting = currentSetting()
	if isComplete {
		s.file = &results.File{Setting: s.setting}
		return nil
	}

	file, err := results.Load(s.root)
	if err != nil {
		return err
	}
	if s.trial {
		s.setting = file.Setting // a trial's pages only show how its figures would look
	}
	if file.Setting != s.setting {
		fmt.Printf("These figures are only printed, because %v. A run of all parts replaces those.\n", results.ErrOtherSetting)
		return nil
	}
	s.file = file
	return nil
}

// writePages writes the pages, unless the data file lacks a part.
func (s *session) writePages() error {
	var missing []string
	for _, p := range parts {
		if p.onPage() && s.file.Part(p.name) == nil {
			missing = append(missing, p.name)
		}
	}
	if len(missing) > 0 {
		return fmt.Errorf("the pages need more parts; measure them with ONLY=%s", strings.Join(missing, ","))
	}
	return page.Write(s.root)
}

// saves reports whether the figures of a part go to the data file below s.root.
func (s *session) saves(p part) bool { return p.onPage() && s.file != nil }

func (s *session) runPart(ctx context.Context, p part) error {
	argv, err := s.command(ctx, p)
	if err != nil {
		return err
	}

	measured := results.Part{Name: p.name, Runs: s.runs}
	addVersions(&measured, argv)
	strict := s.saves(p) && !s.trial
	if strict {
		if err := checkConditions(ctx, s.setting); err != nil {
			return err
		}
	}

	begin, othersBefore := time.Now(), cpuOfOthers()
	measured.Cells, err = s.measure(ctx, p, argv)
	took := time.Since(begin)
	others := (cpuOfOthers() - othersBefore).Seconds() / took.Seconds()
	measured.Seconds = int(took.Seconds())

	fmt.Print(page.Summary(&measured))
	fmt.Printf("%s took %v. Other processes used %.0f %% of a core.\n", p.name, took.Round(time.Second), 100*others)
	switch {
	case err != nil:
		return err
	case s.lacksBaseline(measured.Cells):
		return errBaselineIgnored
	case !s.saves(p):
		return nil
	case len(measured.Cells) == 0:
		return errors.New("it has reported no figures")
	case strict && others > idleCores:
		return errBecameBusy
	}
	return s.save(measured)
}

// lacksBaseline reports whether a baseline was asked for, and none of the figures of a part is from that build.
// Every benchmark accepts the flag, but some measure only one build.
func (s *session) lacksBaseline(cells []results.Cell) bool {
	isOfBaseline := func(c results.Cell) bool { return c.Broker == results.Baseline }
	return s.baseline != "" && !slices.ContainsFunc(cells, isOfBaseline)
}

func (s *session) save(measured results.Part) error {
	if err := s.file.Put(measured, s.setting); err != nil {
		return err
	}
	if err := s.file.Save(s.root); err != nil {
		return err
	}

	fmt.Printf("%s is saved in %s.\n", measured.Name, filepath.Join(s.root, results.Path))
	return nil
}
