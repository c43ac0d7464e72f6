package example;

import org.springframework.amqp.core.Queue;
import org.springframework.amqp.core.QueueBuilder;
import org.springframework.amqp.rabbit.annotation.RabbitListener;
import org.springframework.amqp.rabbit.config.ContainerCustomizer;
import org.springframework.amqp.rabbit.listener.SimpleMessageListenerContainer;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.boot.autoconfigure.condition.ConditionalOnProperty;
import org.springframework.context.annotation.Bean;

/** A listener that only consumes. The argument --spring.rabbitmq.listener.type selects its container. */
@SpringBootApplication
public class SpringListener {
    public static void main(String[] args) {
        SpringApplication.run(SpringListener.class, args);
    }

    @Bean
    Queue jobs() {
        return QueueBuilder.durable(System.getenv("NAME")).quorum().build();
    }

    @RabbitListener(queues = "${NAME}")
    void onJob(byte[] job) {
        System.out.println("received " + new String(job));
    }

    /** Spring otherwise takes a login that gets no answer for a wrong password, and stops the listener. */
    @Bean
    @ConditionalOnProperty("login.service")
    ContainerCustomizer<SimpleMessageListenerContainer> retryUnansweredLogins() {
        return container -> container.setPossibleAuthenticationFailureFatal(false);
    }
}
