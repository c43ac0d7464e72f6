package standby

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/node/datadir"
	"github.com/trivium-mq/trivium/storage/vfs"
)

// A standby has no logins, so the operator's command reaches it through two files in its data directory. The command
// renews its request until the node has taken it. A request thus expires soon after its command, and promotes nobody later.
const (
	requestFileName = "request.json"
	answerFileName  = "answer.json"
	// runLockName is locked for as long as a process runs as the standby. The data directory's own lock is free whenever
	// the replicas are closed.
	runLockName = "standby.lock"

	requestLife = 4 * time.Second
	// pickupTime is how long a command waits for a standby that is busy, for example with saving its state.
	pickupTime = time.Minute
)

var errNoStandby = fmt.Errorf("%w: the node is not a standby", datadir.ErrRole)

// Request is what the operator asks of a standby. The zero value is a planned switch.
type Request struct {
	AcceptLoss bool   `json:"accept_loss,omitempty"` // promote without the cluster
	Latest     bool   `json:"latest,omitempty"`      // keep the entries after the cut too; needs AcceptLoss or Drill
	Drill      string `json:"drill,omitempty"`       // promote a copy at this absolute path instead
	Cancel     bool   `json:"cancel,omitempty"`      // cancel a planned switch; any node of the cluster takes this
}

func (r Request) planned() bool { return !r.AcceptLoss && r.Drill == "" }

// requestFile is the JSON layout of request.json.
type requestFile struct {
	Request
	ID      string    `json:"id"`
	Expires time.Time `json:"expires"`
}

// answerFile is the JSON layout of answer.json. The node writes it when it takes a request, and again when it is done.
type answerFile struct {
	ID     string `json:"id"`
	Done   bool   `json:"done,omitempty"`
	Report string `json:"report,omitempty"`
	Error  string `json:"error,omitempty"`
}

// Submit has a request carried out for the node in dir, and returns a report for the operator, also with an error. If the
// standby runs, a promotion succeeds only once the node serves clients. Otherwise Submit promotes the directory itself.
func Submit(ctx context.Context, dir string, r Request, changes DrillChanges) (report string, err error) {
	d := directory{vfs.OS(), dir}
	id, idErr := datadir.ReadIdentity(d.fs, dir)
	begun, err := d.read(planFileName, new(plan))
	switch {
	case idErr != nil || err != nil:
		return "", errors.Join(idErr, err)
	case id.IsStandby() || begun:
	case r.Cancel:
		return d.ask(ctx, r, datadir.LockFileName, requestLife, "no switch is in progress, or the node does not run")
	case id.PromotedFrom != "" && r.Drill == "":
		return fmt.Sprintf("node %s has already been promoted; `trivium health` says whether it serves\n", id.Node), nil
	default:
		return "", errNoStandby
	}

	lock, err := d.fs.Lock(d.file(runLockName))
	if errors.Is(err, vfs.ErrLocked) {
		return d.ask(
			ctx,
			r,
			runLockName,
			pickupTime,
			"the standby does not take the request; see its log, or stop it and repeat the command",
		)
	}
	if err != nil {
		return "", err
	}
	defer lock.Close()
	return d.serveStopped(r, begun, changes)
}

// serveStopped carries out a request for a standby that does not run. begun says that its promotion was interrupted.
func (d directory) serveStopped(r Request, begun bool, changes DrillChanges) (report string, err error) {
	if r.Cancel {
		return "", errors.New("the standby does not run; use --cancel with the data directory of a running node of the cluster")
	}

	if !begun {
		whole, err := d.whole()
		if err != nil && !r.Latest {
			return "", err
		}
		report = d.checkStopped(whole)
		if r.planned() {
			return report, refuseSwitch("the standby does not run", whole)
		}
	}

	outcome, err := d.promote(r, changes)
	if err == nil && r.Drill == "" {
		outcome += "The node does not run. Start it with its usual command, so that it serves clients and stops the old nodes.\n"
	}
	return report + outcome, err
}

// ask passes a request to the process that holds a lock, and waits for the answer. If the process does not take the request
// within patience, the error has the text ignored.
func (d directory) ask(ctx context.Context, r Request, lockName string, patience time.Duration, ignored string) (string, error) {
	request := requestFile{Request: r, ID: rand.Text()}
	defer d.remove(requestFileName) //nolint:errcheck // the request expires

	taken := false
	for begun := time.Now(); ctx.Err() == nil; kernel.Sleep(ctx, pollInterval) {
		running := d.isLocked(lockName) // before the answer, which precedes the end of the lock
		var answer answerFile
		if _, err := d.read(answerFileName, &answer); err != nil {
			return "", err
		}
		ours := answer.ID == request.ID
		taken = taken || ours

		switch {
		case ours && answer.Error != "":
			return answer.Report, errors.New(answer.Error)
		case ours && answer.Done:
			return answer.Report, nil
		case taken && (!running || !ours):
			return "", errors.New("the outcome is unknown, because the node has stopped or taken another request; repeat the command")
		case taken:
		case !running || time.Since(begun) > patience:
			return "", errors.New(ignored)
		case time.Until(request.Expires) < requestLife/2:
			request.Expires = time.Now().Add(requestLife)
			if err := d.write(requestFileName, request); err != nil {
				return "", err
			}
			if err := d.share(requestFileName); err != nil {
				return "", err
			}
		}
	}
	return "", ctx.Err()
}

// share lets the node read a file that root has written. It follows no link out of the directory.
func (d directory) share(name string) error {
	root, err := os.OpenRoot(d.path)
	if err != nil {
		return err
	}
	return errors.Join(root.Chmod(name, 0o644), root.Close())
}

func (d directory) isLocked(name string) bool {
	lock, err := d.fs.Lock(d.file(name))
	if err == nil {
		_ = lock.Close() // it was only a probe
	}
	return errors.Is(err, vfs.ErrLocked)
}

// takeRequest returns a request that has neither expired nor been taken, or nil.
func (d directory) takeRequest() *requestFile {
	var request requestFile
	if found, _ := d.read(requestFileName, &request); !found { // the command reports that it is not taken
		return nil
	}

	var last answerFile
	_, _ = d.read(answerFileName, &last) // a corrupt answer is replaced
	left := time.Until(request.Expires)
	if left <= 0 || left > requestLife || last.ID == request.ID || d.write(answerFileName, answerFile{ID: request.ID}) != nil {
		return nil
	}
	return &request
}

// answer ends a request. If the answer cannot be written, the command learns that the outcome is unknown.
func (d directory) answer(r *requestFile, report string, failure error) {
	answer := answerFile{ID: r.ID, Done: true, Report: report}
	if failure != nil {
		answer.Error = failure.Error()
	}

	if d.write(answerFileName, answer) != nil {
		_ = d.remove(requestFileName)
		_ = d.remove(answerFileName)
	}
}
