package io.github.assenttx.jtarouter;

import org.apache.ibatis.annotations.Insert;
import org.apache.ibatis.annotations.Update;
import org.springframework.transaction.annotation.Transactional;

/** The business code, which knows nothing of Assent. */
public class Sales {
  private final Mapper mapper;

  interface Mapper {
    @Insert("INSERT INTO purchase VALUES (#{id})")
    void addPurchase(long id);

    @Update("UPDATE item SET quantity = quantity - 1 WHERE id = #{item}")
    void takeItem(long item);
  }

  Sales(Mapper mapper) {
    this.mapper = mapper;
  }

  @Transactional
  public void sell(long id, long item) {
    ScopedValue.where(Router.DATABASE, "stock").run(() -> mapper.takeItem(item));
    mapper.addPurchase(id);
  }

  @Transactional
  public void writeOff(long item) {
    ScopedValue.where(Router.DATABASE, "stock").run(() -> mapper.takeItem(item));
  }
}
