package migrate

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/eclipse/paho.golang/paho"
)

const (
	// retainedCountTopic has the number of Mosquitto's retained messages, including those under $SYS.
	retainedCountTopic = "$SYS/broker/retained messages/count"
	// uptimeTopic is the only statistic that Mosquitto publishes in every update, whether or not anything has happened.
	uptimeTopic = "$SYS/broker/uptime"
	// countUpdates is how many updates of the statistics may disagree with what was read. An update can create topics
	// under $SYS, which only the next one counts.
	countUpdates = 3
	// firstStatisticTimeout limits the wait for the retained statistics, and updateTimeout that for an update.
	firstStatisticTimeout = 5 * time.Second
	updateTimeout         = 70 * time.Second
	// updateIdle is the silence after which an update is complete. Mosquitto's updates are at least a second apart.
	updateIdle = 300 * time.Millisecond
)

var errNoStatistics = errors.New("it sends no statistics; let this user read both # and $SYS/#, and set sys_interval to 1 to 60 seconds")

// checkNoneHidden returns nil if Mosquitto's own count says that it has exactly the given number of retained messages
// outside $SYS. Its ACL accepts every subscription and then withholds messages, so an empty result proves nothing.
func checkNoneHidden(ctx context.Context, uri, caFile string, read int) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	c, received, err := connectMosquitto(ctx, cancel, uri, caFile)
	if err != nil {
		return err
	}
	go func() {
		subscription := paho.SubscribeOptions{Topic: "$SYS/#", RetainAsPublished: true}
		if _, err := c.Subscribe(ctx, &paho.Subscribe{Subscriptions: []paho.SubscribeOptions{subscription}}); err != nil {
			cancel(fmt.Errorf("subscribe to $SYS/#: %w", err))
		}
	}()

	// The retained statistics may be older than a hidden message, so only later updates count.
	statistics := mosquittoStatistics{received: received, values: map[string]string{}}
	if err := statistics.awaitUpdate(ctx, firstStatisticTimeout); err != nil {
		return err
	}

	var counted int
	for range countUpdates {
		if err := statistics.awaitUpdate(ctx, updateTimeout); err != nil {
			return err
		}
		total, err := strconv.Atoi(statistics.values[retainedCountTopic])
		if err != nil {
			return fmt.Errorf("it does not send '%s'; let this user read $SYS/#", retainedCountTopic)
		}
		counted = total - len(statistics.values)
		if counted == read {
			return nil
		}
	}
	return fmt.Errorf("it counts %d, and has sent %d; let this user read both # and $SYS/#, "+
		"set check_retain_source to false, so that it also sends the messages of users who may no longer publish them, "+
		"and repeat the command when no client changes retained messages. Topics that begin with $ are not copied", counted, read)
}

// mosquittoStatistics follows the retained messages under $SYS.
type mosquittoStatistics struct {
	received <-chan *paho.Publish
	values   map[string]string // by topic
}

// awaitUpdate reads messages until uptimeTopic has arrived, and Mosquitto has then paused.
func (s *mosquittoStatistics) awaitUpdate(ctx context.Context, timeout time.Duration) error {
	late := time.After(timeout)
	var complete <-chan time.Time
	for {
		select {
		case p := <-s.received:
			s.values[p.Topic] = string(p.Payload)
			if len(p.Payload) == 0 {
				delete(s.values, p.Topic)
			}
			if p.Topic == uptimeTopic || complete != nil {
				complete = time.After(updateIdle)
				late = nil
			}
		case <-complete:
			return nil
		case <-late:
			return errNoStatistics
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}
