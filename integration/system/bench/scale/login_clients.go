package main

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"

	amqp10 "github.com/Azure/go-amqp"
	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"
)

// loginClient is one way to log in.
type loginClient struct {
	name    string
	address func(*node) string
	// logIn uses a new connection, and has no timeout.
	logIn func(c net.Conn, user, password string) error
	// opening is a complete first message, after which the server waits for more. It is empty if there is none.
	opening string
}

var loginClients = []loginClient{
	{"MQTT", func(n *node) string { return n.MQTT }, logInMQTT, ""},
	{"AMQP 0-9-1", func(n *node) string { return n.AMQP }, logInAMQP, "AMQP\x00\x00\x09\x01"},
	{"AMQP 1.0", func(n *node) string { return n.AMQP }, logInAMQP10, "AMQP\x03\x01\x00\x00"},
	{"HTTP", func(n *node) string { return n.HTTP }, logInHTTP, ""},
	{"Kafka PLAIN", func(n *node) string { return n.Kafka }, func(c net.Conn, user, password string) error {
		return logInKafka(c, plain.Auth{User: user, Pass: password}.AsMechanism())
	}, string(kafkaHandshake("PLAIN"))},
	{"Kafka SCRAM", func(n *node) string { return n.Kafka }, func(c net.Conn, user, password string) error {
		return logInKafka(c, scram.Auth{User: user, Pass: password}.AsSha256Mechanism())
	}, string(kafkaHandshake("SCRAM-SHA-256"))},
}

func logInMQTT(c net.Conn, user, password string) error {
	l := login{user: user, password: password, clean: true}
	if _, err := c.Write(l.packet()); err != nil {
		return err
	}

	var connack [4]byte
	if _, err := io.ReadFull(c, connack[:]); err != nil || connack[3] == 0 {
		return err
	}
	return fmt.Errorf("CONNACK %d", connack[3])
}

func logInAMQP(c net.Conn, user, password string) error {
	config := amqp.Config{
		SASL:   []amqp.Authentication{&amqp.PlainAuth{Username: user, Password: password}},
		Vhost:  "/",
		Locale: "en_US",
	}
	conn, err := amqp.Open(c, config)
	if err != nil {
		return err
	}
	return conn.Close()
}

func logInAMQP10(c net.Conn, user, password string) error {
	conn, err := amqp10.NewConn(context.Background(), c, &amqp10.ConnOptions{SASLType: amqp10.SASLTypePlain(user, password)})
	if err != nil {
		return err
	}
	return conn.Close()
}

func logInHTTP(c net.Conn, user, password string) error {
	req, err := http.NewRequest(http.MethodGet, "http://localhost/api/whoami", nil)
	if err != nil {
		return err
	}
	req.SetBasicAuth(user, password)
	if err := req.Write(c); err != nil {
		return err
	}

	resp, err := http.ReadResponse(bufio.NewReader(c), req)
	if err != nil {
		return err
	}
	if resp.StatusCode != http.StatusOK {
		err = errors.New(resp.Status)
	}
	return errors.Join(err, resp.Body.Close())
}

func kafkaHandshake(mechanism string) []byte {
	return kmsg.NewRequestFormatter().AppendRequest(nil, &kmsg.SASLHandshakeRequest{Version: 1, Mechanism: mechanism}, 0)
}

func logInKafka(c net.Conn, mechanism sasl.Mechanism) error {
	if err := askKafka(c, kafkaHandshake(mechanism.Name()), &kmsg.SASLHandshakeResponse{Version: 1}); err != nil {
		return err
	}

	session, message, err := mechanism.Authenticate(context.Background(), "")
	for done := false; !done && err == nil; {
		var resp kmsg.SASLAuthenticateResponse
		request := kmsg.NewRequestFormatter().AppendRequest(nil, &kmsg.SASLAuthenticateRequest{SASLAuthBytes: message}, 0)
		if err := askKafka(c, request, &resp); err != nil {
			return err
		}
		if err := kerr.ErrorForCode(resp.ErrorCode); err != nil {
			return err
		}
		done, message, err = session.Challenge(resp.SASLAuthBytes)
	}
	return err
}

// askKafka sends an encoded request, and decodes a response without tagged fields.
func askKafka(c net.Conn, request []byte, resp kmsg.Response) error {
	if _, err := c.Write(request); err != nil {
		return err
	}

	var header [8]byte // size and correlation ID
	if _, err := io.ReadFull(c, header[:]); err != nil {
		return err
	}
	body := make([]byte, binary.BigEndian.Uint32(header[:])-4)
	if _, err := io.ReadFull(c, body); err != nil {
		return err
	}
	return resp.ReadFrom(body)
}
