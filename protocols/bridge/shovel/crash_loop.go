package shovel

import (
	"errors"
	"time"
)

// RabbitMQ closes the connection whenever it comes to a message that it cannot convert, and counts a failed delivery of
// all that the shovel has taken. A shovel that kept connecting would bring those messages to their delivery limit.

const (
	// maxCrashes is well below the default delivery limit of RabbitMQ, which is 20.
	maxCrashes = 3
	// crashLoopTime is how soon after its opening a source must crash to count as part of a series.
	crashLoopTime = time.Minute
)

var errCrashLoop = errors.New("the broker ends the connection with an internal error each time it delivers the next messages. " +
	"RabbitMQ does so for some messages of AMQP 1.0, such as one with a UUID as a property. " +
	"The shovel takes no more, so that the broker discards none at its delivery limit. " +
	"Let a consumer of that protocol take the message, and then stop and start the shovel")

// crashLoop counts the consecutive crashes of a shovel's sources. The zero value is ready to use.
type crashLoop struct {
	source  Crashing // the last one that was opened, until check has seen its end; may be nil
	opened  time.Time
	crashes int
}

// check returns errCrashLoop if no further source may be opened. The last source must be closed.
func (c *crashLoop) check() error {
	switch {
	case c.source == nil:
	case !c.source.Crashed():
		c.crashes = 0
	case time.Since(c.opened) > crashLoopTime:
		c.crashes = 1
	default:
		c.crashes++
	}
	c.source = nil

	if c.crashes >= maxCrashes {
		return errCrashLoop
	}
	return nil
}

// watch notes a source that has just been opened.
func (c *crashLoop) watch(source Source) {
	c.source, _ = source.(Crashing)
	c.opened = time.Now()
}
