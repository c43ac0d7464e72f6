package transaction

import (
	"testing"
	"testing/synctest"
	"time"

	pb "github.com/trivium-mq/trivium/kernel/protocolstate/kafka/transaction/transactionpb"
)

func TestHoldDelaysCommitsForALimitedTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx := t.Context()
		commit := &pb.Record{State: pb.State_PREPARE_COMMIT}
		l := newCommitLock()
		if l.begin(ctx, commit) != nil || l.hold(ctx, 1) == nil || l.release(1) {
			t.Fatal("a hold succeeded while a commit lacked its markers")
		}
		l.end(commit)

		start := time.Now()
		if l.hold(ctx, 1) != nil || l.begin(ctx, &pb.Record{State: pb.State_PREPARE_ABORT}) != nil || time.Since(start) > 0 {
			t.Fatal("a hold failed or delayed an abort")
		}
		if err := l.begin(ctx, commit); err != nil || time.Since(start) != holdLimit {
			t.Errorf("commit during a hold: got %v after %v, want success after %v", err, time.Since(start), holdLimit)
		}

		l.end(commit)
		if l.release(1) {
			t.Error("release after a commit = true, want false")
		}

		if l.hold(ctx, 3) != nil {
			t.Fatal("a hold failed without a commit")
		}
		time.Sleep(2 * holdLimit)
		if !l.release(3) {
			t.Error("release of an expired hold without a commit = false, want true")
		}
	})
}
