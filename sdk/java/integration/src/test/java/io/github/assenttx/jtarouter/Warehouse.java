package io.github.assenttx.jtarouter;

import com.alibaba.druid.pool.DruidDataSource;
import java.util.Map;
import javax.sql.DataSource;
import org.apache.ibatis.session.Configuration;
import org.apache.ibatis.session.LocalCacheScope;
import org.apache.ibatis.session.SqlSessionFactory;
import org.mybatis.spring.SqlSessionFactoryBean;
import org.mybatis.spring.SqlSessionTemplate;
import org.springframework.beans.factory.annotation.Qualifier;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.boot.context.properties.ConfigurationProperties;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Import;
import org.springframework.context.annotation.Primary;

/** The MyBatis application of the guide "Coming from JTA". Its settings are in jtarouter.properties. */
@EnableAutoConfiguration
@Import(Sales.class)
public class Warehouse {
  @Bean
  @ConfigurationProperties("app.orders")
  DruidDataSource ordersDs() {
    return new DruidDataSource();
  }

  @Bean
  @ConfigurationProperties("app.stock")
  DruidDataSource stockDs() {
    return new DruidDataSource();
  }

  @Bean
  @Primary
  Router router(@Qualifier("ordersDs") DataSource orders, @Qualifier("stockDs") DataSource stock) {
    Router router = new Router();
    router.setTargetDataSources(Map.of("orders", orders, "stock", stock));
    router.setDefaultTargetDataSource(orders);
    return router;
  }

  @Bean
  SqlSessionFactoryBean sessions(Router router) {
    Configuration settings = new Configuration();
    settings.setLocalCacheScope(LocalCacheScope.STATEMENT); // the cache does not know which database a result came from
    settings.addMapper(Sales.Mapper.class);
    SqlSessionFactoryBean factory = new SqlSessionFactoryBean();
    factory.setConfiguration(settings);
    factory.setDataSource(router);
    factory.setTransactionFactory(new RoutedTransaction.Factory());
    return factory;
  }

  @Bean
  Sales.Mapper mapper(SqlSessionFactory sessions) {
    return new SqlSessionTemplate(sessions).getMapper(Sales.Mapper.class);
  }
}
