package applications

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
)

// goWorker is the argument with which the test binary runs as an application.
const goWorker = "amqp091-worker"

func TestMain(m *testing.M) {
	if len(os.Args) == 2 && os.Args[1] == goWorker {
		runGoWorker()
	}
	m.Run()
}

// runGoWorker is a worker that publishes without confirms. The library's recovery is experimental and off by
// default, so the worker reconnects when its connection closes. It never returns.
func runGoWorker() {
	for {
		for url := range strings.SplitSeq(os.Getenv("AMQP_URLS"), ",") {
			fmt.Println(work(url, os.Getenv("NAME")))
			<-time.After(time.Second)
		}
	}
}

func work(url, name string) error {
	conn, err := amqp.Dial(url)
	if err != nil {
		return err
	}
	defer conn.Close()
	closed := conn.NotifyClose(make(chan *amqp.Error, 1))

	ch, err := conn.Channel()
	if err != nil {
		return err
	}
	jobs, err := ch.Consume(name, "", false, false, false, false, nil)
	if err != nil {
		return err
	}
	go func() {
		if firstJobTime, err := time.ParseDuration(os.Getenv("FIRST_JOB_TIME")); err == nil {
			<-time.After(firstJobTime)
		}
		for job := range jobs {
			fmt.Println("received", strings.TrimSpace(string(job.Body)))
			_ = job.Ack(false) // after a failure, the job is delivered again
		}
	}()

	for {
		select {
		case err := <-closed:
			return err
		case now := <-time.After(5 * time.Second):
			report := amqp.Publishing{DeliveryMode: amqp.Persistent, Body: fmt.Append(nil, name, " ", now.UnixMilli())}
			if err := ch.Publish("", reportQueue, false, false, report); err != nil {
				fmt.Println(err)
			}
		}
	}
}
