package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/IBM/sarama"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/oauth"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"
)

// attempt is one login; the README beside this directory describes it.
type attempt struct {
	Bootstrap, Protocol, Mechanism, User, Password, CA, Certificate string
	PatienceMs                                                      int `json:"patience_ms"`
}

func (a attempt) patience() time.Duration { return time.Duration(a.PatienceMs) * time.Millisecond }

// tls is nil for a protocol without it.
func (a attempt) tls() *tls.Config {
	if !strings.HasSuffix(a.Protocol, "SSL") {
		return nil
	}
	config := &tls.Config{RootCAs: x509.NewCertPool()}
	config.RootCAs.AppendCertsFromPEM(must(os.ReadFile(a.CA)))
	if a.Certificate != "" {
		// Unlike Certificates, this also sends one of an authority that the node has not asked for.
		own := must(tls.LoadX509KeyPair(a.Certificate, a.Certificate))
		config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &own, nil }
	}
	return config
}

func (a attempt) mechanism() sasl.Mechanism {
	switch a.Mechanism {
	case "SCRAM-SHA-256":
		return scram.Auth{User: a.User, Pass: a.Password}.AsSha256Mechanism()
	case "SCRAM-SHA-512":
		return scram.Auth{User: a.User, Pass: a.Password}.AsSha512Mechanism()
	case "OAUTHBEARER":
		return oauth.Auth{Token: a.Password}.AsMechanism()
	}
	return plain.Auth{User: a.User, Pass: a.Password}.AsMechanism()
}

// Token makes an attempt the source of sarama's tokens.
func (a attempt) Token() (*sarama.AccessToken, error) {
	return &sarama.AccessToken{Token: a.Password}, nil
}

func franzTopics(a attempt) ([]string, error) {
	options := []kgo.Opt{kgo.SeedBrokers(a.Bootstrap)}
	if config := a.tls(); config != nil {
		options = append(options, kgo.DialTLSConfig(config))
	}
	if a.Mechanism != "" {
		options = append(options, kgo.SASL(a.mechanism()))
	}
	client := must(kgo.NewClient(options...))
	defer client.Close()
	ctx, cancel := context.WithTimeout(context.Background(), a.patience())
	defer cancel()
	response, err := kmsg.NewPtrMetadataRequest().RequestWith(ctx, client)
	if err != nil {
		return nil, err
	}
	topics := []string{}
	for _, topic := range response.Topics {
		topics = append(topics, *topic.Topic)
	}
	return topics, nil
}

// saramaScram computes the messages of SCRAM, which sarama leaves to its users.
type saramaScram struct {
	mechanism sasl.Mechanism
	session   sasl.Session
	isDone    bool
}

func (s *saramaScram) Begin(_, _, _ string) error { return nil }
func (s *saramaScram) Done() bool                 { return s.isDone }

func (s *saramaScram) Step(challenge string) (string, error) {
	var message []byte
	var err error
	if s.session == nil {
		s.session, message, err = s.mechanism.Authenticate(context.Background(), "")
	} else {
		s.isDone, message, err = s.session.Challenge([]byte(challenge))
	}
	return string(message), err
}

func saramaTopics(a attempt) ([]string, error) {
	config := sarama.NewConfig()
	config.Metadata.Retry.Max = 0
	config.Net.DialTimeout, config.Net.ReadTimeout = a.patience(), a.patience()
	config.Net.TLS.Config = a.tls()
	config.Net.TLS.Enable = config.Net.TLS.Config != nil
	login := &config.Net.SASL
	login.Enable, login.Mechanism = a.Mechanism != "", sarama.SASLMechanism(a.Mechanism)
	login.User, login.Password, login.TokenProvider = a.User, a.Password, a
	login.SCRAMClientGeneratorFunc = func() sarama.SCRAMClient { return &saramaScram{mechanism: a.mechanism()} }
	client, err := sarama.NewClient([]string{a.Bootstrap}, config)
	if err != nil {
		return nil, err
	}
	defer client.Close()
	return client.Topics()
}

// logIn is the command `login CLIENT FILE`.
func logIn(client, path string) {
	var attempts []attempt
	must(0, json.Unmarshal(must(os.ReadFile(path)), &attempts))
	topicsOf := map[string]func(attempt) ([]string, error){"franz-go": franzTopics, "sarama": saramaTopics}[client]
	outcomes := make([]map[string]any, len(attempts))
	var running sync.WaitGroup
	for at, next := range attempts {
		running.Go(func() {
			if topics, err := topicsOf(next); err != nil {
				outcomes[at] = map[string]any{"error": err.Error()}
			} else {
				outcomes[at] = map[string]any{"topics": topics}
			}
		})
	}
	running.Wait()
	must(0, json.NewEncoder(os.Stdout).Encode(outcomes))
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}
