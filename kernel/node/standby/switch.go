package standby

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/node"
	"github.com/trivium-mq/trivium/metasvc/catalog"
)

const (
	// currentTime is how long a planned switch waits for the standby to become current, before it changes anything.
	currentTime = kernel.StandbyLagLimit
	// sealTime is how long it then waits for the seals. Requests of clients fail after 30 s.
	sealTime = 20 * time.Second
)

// refuseSwitch returns the error of a planned switch that has changed nothing.
func refuseSwitch(reason string, whole wholeState) error {
	if whole.cut == nil {
		return fmt.Errorf("%s: %w", reason, errNeverWhole)
	}
	return fmt.Errorf("%s; nothing was changed; --accept-loss gives up what was confirmed after %s", reason, formatTime(whole.cut.Time))
}

// takeOver runs a planned switch up to the handover. Without an error, the stored cut has everything that the cluster has
// confirmed, and the cluster will confirm nothing more.
func (f *follower) takeOver(ctx context.Context) error {
	begun := time.Now()
	if p, ok := f.await(ctx, currentTime, func(p progress) bool { return p.askedAt.After(begun) }); !ok {
		reason := "the cluster does not answer, or the standby is behind"
		if p.waiting != "" {
			reason += " (" + p.waiting + ")"
		}
		return refuseSwitch(reason, p.wholeState)
	}

	if lacking := f.lacks(f.progress().cut); lacking != "" { // a file was damaged, and only the cluster can replace it
		return refuseSwitch("the standby is not complete ("+lacking+")", f.progress().wholeState)
	}

	members := f.node.Cluster
	number, err := members.Switch(ctx, 0, catalog.SwitchSealed)
	if err != nil {
		return fmt.Errorf("failed to begin the switch: %w; if the cluster's writes have stopped, they resume within a minute", err)
	}

	sealedOrEnded := func(p progress) bool {
		last := f.node.Catalog.State().LastSwitch()
		return p.cut.Sealed == number || (last.Number == number && !last.Active())
	}
	if p, _ := f.await(ctx, sealTime, sealedOrEnded); p.cut.Sealed != number {
		reason := cmp.Or(p.waiting, "not every data group has ended its writes")
		if _, err := members.Switch(ctx, number, catalog.SwitchCanceled); err != nil {
			return fmt.Errorf("the switch did not finish (%s), and could not be canceled: %w; repeat the command", reason, err)
		}
		return fmt.Errorf("the switch was canceled (%s); the cluster goes on", reason)
	}

	_, err = members.Switch(ctx, number, catalog.SwitchHandedOver)
	if kernel.UnavailableOrUnknown(err) {
		return fmt.Errorf("the cluster may have handed over, and then accepts no writes: %w; repeat the command", err)
	}
	return err
}

// await waits until the replicas are whole and done returns true, and returns the last progress. It returns false after
// limit, or if the cut cannot advance.
func (f *follower) await(ctx context.Context, limit time.Duration, done func(progress) bool) (progress, bool) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()

	for {
		p := f.progress()
		if p.following() && done(p) {
			return p, true
		}
		if p.mustSave || !kernel.Sleep(ctx, pollInterval) {
			return p, false
		}
	}
}

// cancelSwitch cancels the active switch, and returns a report for the operator.
func cancelSwitch(ctx context.Context, n *node.Node) (report string, err error) {
	_, err = n.Cluster.Switch(ctx, 0, catalog.SwitchCanceled)
	if err != nil && n.Catalog.State().LastSwitch().Phase == catalog.SwitchHandedOver {
		return "", fmt.Errorf("%w; repeat `trivium promote` at the standby, or see `trivium recover --lift-fence` if it is lost", err)
	}
	if err != nil {
		return "", err
	}
	return "the switch is canceled; the cluster accepts writes again\n", nil
}
