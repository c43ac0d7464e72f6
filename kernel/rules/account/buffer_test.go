package account

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestBuffer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := (&Pool{Limit: 100}).Of(nil)
		begin := time.Now()
		if !m.Take(500, time.Second, nil) {
			t.Error("an unused budget refused a request")
		}
		if !m.Over() || m.Take(1, time.Second, nil) || time.Since(begin) != time.Second {
			t.Errorf("over %v, after %v", m.Over(), time.Since(begin))
		}
		stop := make(chan struct{})
		close(stop)
		if m.Take(1, time.Hour, stop) {
			t.Error("Take succeeded after stop was closed")
		}
		go func() {
			time.Sleep(time.Second)
			m.Add(-450)
			time.Sleep(time.Second)
			m.Add(-10)
		}()
		begin = time.Now()
		if !m.Take(60, time.Hour, nil) || time.Since(begin) != 2*time.Second {
			t.Errorf("waited %v", time.Since(begin))
		}
		if m.Used() != 100 || m.Over() {
			t.Errorf("%d used, over %v", m.Used(), m.Over())
		}
		var none *Buffer
		none.Add(5)
		if !none.Take(1<<40, 0, nil) || none.Over() {
			t.Error("a nil Memory enforced a limit")
		}
	})
}
