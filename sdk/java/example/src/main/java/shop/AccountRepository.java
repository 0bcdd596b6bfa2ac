package shop;

import org.springframework.data.jpa.repository.Modifying;
import org.springframework.data.jpa.repository.Query;
import org.springframework.data.repository.CrudRepository;

interface AccountRepository extends CrudRepository<Account, Integer> {
  @Modifying
  @Query("update Account set balance = balance - :amount where id = :id and balance >= :amount")
  int withdraw(int id, long amount);
}
