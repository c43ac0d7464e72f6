package beat

import (
	"testing"
	"testing/synctest"
	"time"
)

const period = 100 * time.Millisecond

// TestHold checks that Hold waits for the next tick unless the last one has only just
// passed.
func TestHold(t *testing.T) {
	base := time.Unix(1000, 0)
	for after, want := range map[time.Duration]time.Duration{
		0:                       0,
		1:                       0,
		19 * time.Millisecond:   0,
		20*time.Millisecond + 1: 80*time.Millisecond - 1,
		60 * time.Millisecond:   40 * time.Millisecond,
		period - 1:              1,
		period:                  0,
	} {
		if got := Hold(base.Add(after), period); got != want {
			t.Errorf("Hold at %v after a tick = %v, want %v", after, got, want)
		}
	}
}

// TestTickersAreAligned checks that tickers fire at multiples of their period regardless
// of when they were started.
func TestTickersAreAligned(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var at [3][]int64
		var tickers [3]*Ticker
		for i, p := range []time.Duration{period, period, 2 * period} {
			tickers[i] = NewTicker(p)
			time.Sleep(37 * time.Millisecond) // synctest fake time
		}

		for len(at[2]) < 5 {
			select {
			case now := <-tickers[0].C:
				at[0] = append(at[0], now.UnixNano())
			case now := <-tickers[1].C:
				at[1] = append(at[1], now.UnixNano())
			case now := <-tickers[2].C:
				at[2] = append(at[2], now.UnixNano())
			}
		}

		for i, beats := range at {
			for k, at := range beats {
				if at%int64(period) != 0 {
					t.Errorf("ticker %d fired %v after a period boundary, want 0", i, time.Duration(at%int64(period)))
				}
				if k > 0 && time.Duration(at-beats[k-1]) != tickers[i].period {
					t.Errorf("ticker %d fired after %v, want one period", i, time.Duration(at-beats[k-1]))
				}
			}
		}

		for _, x := range tickers {
			x.Stop()
		}
		synctest.Wait()
		for len(tickers[0].C) > 0 {
			<-tickers[0].C
		}
		time.Sleep(10 * period)

		if len(tickers[0].C) > 0 {
			t.Error("ticker fired after Stop")
		}
	})
}

// TestTickIsDropped checks that at most one tick is buffered for a slow receiver.
func TestTickIsDropped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		x := NewTicker(period)
		defer x.Stop()

		// The sleep ends between two ticks. A tick at the same instant could arrive between the two receives.
		time.Sleep(10*period + period/2)

		<-x.C
		select {
		case <-x.C:
			t.Error("got a second buffered tick, want only one")
		default:
		}
	})
}
