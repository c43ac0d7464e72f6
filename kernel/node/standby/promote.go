package standby

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/node/datadir"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/metasvc/cluster"
	"github.com/trivium-mq/trivium/storage/wal"
)

// planFileName exists from the first change of a promotion until its last. A start finishes the promotion first.
const planFileName = "promotion.json"

// step is a part of a promotion that can be repeated until the next one is recorded.
type step string

// The steps of a promotion, in order. The first two are only for a saved state.
const (
	stepClear    step = "clear"    // delete the replicas that were copying
	stepRestore  step = "restore"  // move the saved replicas into their place
	stepTruncate step = "truncate" // drop the entries after the cut
	stepIsolate  step = "isolate"  // make the node the only member of a new cluster
)

// plan is the JSON layout of promotion.json.
type plan struct {
	Step  step         `json:"step"`
	Cut   *cluster.Cut `json:"cut,omitempty"` // nil keeps every entry
	Drill bool         `json:"drill,omitempty"`

	HandedOver bool `json:"handed_over,omitempty"` // see datadir.Promotion
}

// DrillChanges returns the changes of the catalog that keep a drill from acting on other systems.
type DrillChanges func(*catalog.State) []catalog.Op

var errNeverWhole = errors.New("the standby has not finished its first copy; nothing was changed; " +
	"--accept-loss --latest promotes what has arrived")

// formatTime formats the time of a cut for the operator.
func formatTime(t time.Time) string { return t.UTC().Format("2006-01-02T15:04:05.000Z07:00") }

// promote carries out a request on closed replicas, and returns a report for the operator.
func (d directory) promote(r Request, changes DrillChanges) (report string, err error) {
	lock, err := datadir.Lock(d.fs, d.path)
	if err != nil {
		return "", err
	}
	defer func() { err = errors.Join(err, lock.Close()) }()

	var p plan
	begun, err := d.read(planFileName, &p)
	switch {
	case err != nil:
		return "", err
	case begun && r.Drill != "":
		return "", errors.New("the standby is being promoted")
	case begun && r.Latest: // the way out if the state at the cut is corrupt
		p.Cut = nil
	case !begun:
		if p, err = d.newPlan(r); err != nil {
			return "", err
		}
	}

	if r.Drill != "" {
		return d.drill(directory{d.fs, r.Drill}, p, changes)
	}
	return d.carryOut(p, changes)
}

// newPlan returns the plan for a request. It changes nothing.
func (d directory) newPlan(r Request) (plan, error) {
	id, err := datadir.LoadIdentity(d.fs, d.path, "", false)
	switch {
	case err != nil:
		return plan{}, err
	case !id.IsStandby():
		return plan{}, errNoStandby
	case !id.Used:
		return plan{}, errors.New("the standby has never joined its cluster")
	case r.Latest:
		return plan{Step: stepIsolate}, nil
	}

	whole, err := d.whole()
	switch {
	case err != nil:
		return plan{}, err
	case whole.cut == nil:
		return plan{}, errNeverWhole
	case whole.saved:
		return plan{Step: stepClear, Cut: whole.cut}, nil
	}
	return plan{Step: stepTruncate, Cut: whole.cut, HandedOver: r.handedOver}, nil
}

// checkEmpty returns an error unless the directory is empty or absent.
func (d directory) checkEmpty() error {
	names, err := d.fs.List(d.path)
	if len(names) > 0 {
		return fmt.Errorf("%s is not empty", d.path)
	}
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// drill promotes a copy of the standby in an empty directory.
func (d directory) drill(to directory, p plan, changes DrillChanges) (report string, err error) {
	id, err := datadir.ReadIdentity(d.fs, d.path)
	if err = errors.Join(err, to.checkEmpty()); err != nil {
		return "", err
	}

	source := d
	if p.Step == stepClear {
		source, p.Step = d.saved(), stepTruncate
	}
	p.Drill = true
	if err := datadir.CopyReplicas(d.fs, source.path, to.path); err != nil {
		_ = datadir.RemoveReplicas(d.fs, to.path) // the copy must not keep the standby's disk full
		return "", fmt.Errorf("copy the standby to %s: %w", to.path, err)
	}

	// The plan precedes the identity, so that an interrupted copy cannot start as a second standby.
	if err := to.write(planFileName, p); err != nil {
		return "", err
	}
	if err := datadir.WriteIdentity(d.fs, to.path, id); err != nil {
		return "", err
	}

	if report, err = to.carryOut(p, changes); err != nil {
		return "", err
	}
	return report + "This is a drill: the standby and its cluster go on. The copy's remote shovels and webhooks are stopped.\n", nil
}

// carryOut records a plan, and runs its remaining steps.
func (d directory) carryOut(p plan, changes DrillChanges) (report string, err error) {
	if err := d.write(planFileName, p); err != nil {
		return "", err
	}
	run := func(current, next step, work func() error) error {
		if p.Step != current {
			return nil
		}
		if err := work(); err != nil {
			return err
		}
		p.Step = next
		return d.write(planFileName, p)
	}

	if err := run(stepClear, stepRestore, func() error { return datadir.RemoveReplicas(d.fs, d.path) }); err != nil {
		return "", err
	}
	if err := run(stepRestore, stepTruncate, func() error { return datadir.MoveReplicas(d.fs, d.saved().path, d.path) }); err != nil {
		return "", err
	}

	options := datadir.Promotion{HandedOver: p.HandedOver}
	if p.Drill {
		options.Drill = changes
	}
	if p.Cut != nil {
		options.Truncate = func(w *wal.WAL) error {
			return run(stepTruncate, stepIsolate, func() error { return truncate(w, p.Cut) })
		}
	}
	result, err := datadir.Promote(d.fs, d.path, options, time.Now())
	if datadir.NeedsRecovery(err) && p.Cut != nil {
		err = fmt.Errorf("%w; `trivium promote --accept-loss --latest` gives up the corrupt data", err)
	}
	if err != nil {
		return "", err
	}

	if err := errors.Join(d.remove(cutFileName), d.dropSaved()); err != nil {
		return "", err
	}
	return describe(&result, p.Cut), d.remove(planFileName)
}

// truncate drops the entries after a cut. A group that the cut lacks loses its whole log: it was deleted, or was split
// off and has not served yet.
func truncate(w *wal.WAL, cut *cluster.Cut) error {
	ends := map[uint32]uint64{}
	for _, at := range cut.Positions {
		ends[at.Group] = at.Index
		if last, _ := w.Group(at.Group).LastIndex(); last != 0 && last < at.Index { // LastIndex never fails
			return fmt.Errorf("%w: the log of %s ends at entry %d, before the cut at %d",
				datadir.ErrIncomplete, kernel.Location{Group: at.Group}, last, at.Index)
		}
	}

	for _, id := range w.Groups() {
		log := w.Group(id)
		first, _ := log.FirstIndex()
		last, _ := log.LastIndex()
		if last <= ends[id] {
			continue
		}
		if err := log.DeleteRange(max(first, ends[id]+1), last); err != nil {
			return err
		}
	}
	return nil
}

// describe returns the report of a promotion. cut is nil if every entry was kept.
func describe(c *datadir.NewCluster, cut *cluster.Cut) string {
	var report strings.Builder
	for _, f := range slices.Concat(c.Findings, c.Lacks) {
		if line := fmt.Sprintf("lost: %s\n", f.Lost); f.Lost != "" && !strings.Contains(report.String(), line) {
			report.WriteString(line)
		}
	}

	fmt.Fprintf(&report, "node %s is now cluster %s, ", c.Node, c.Cluster)
	if cut == nil {
		report.WriteString("with all that had arrived; its data groups end at different times\n")
	} else {
		fmt.Fprintf(&report, "with the state of %s\n", formatTime(cut.Time))
	}
	return report.String()
}
