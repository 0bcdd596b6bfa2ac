-- In the form of Django's migrations.
CREATE TABLE `shop_wallet` (`id` bigint AUTO_INCREMENT NOT NULL PRIMARY KEY, `owner` varchar(150) NOT NULL UNIQUE,
  `balance` numeric(12, 2) NOT NULL, `points` integer UNSIGNED NOT NULL CHECK (`points` >= 0), `is_active` bool NOT NULL,
  `updated_at` datetime(6) NOT NULL, CONSTRAINT `no_overdraft` CHECK (`balance` >= 0));
CREATE TABLE `shop_ticket` (`id` char(32) NOT NULL PRIMARY KEY, `wallet_id` bigint NULL);
CREATE TABLE `shop_entry` (`id` bigint AUTO_INCREMENT NOT NULL PRIMARY KEY, `reference` varchar(40) NOT NULL,
  `details` json NOT NULL, `created_at` datetime(6) NOT NULL, `wallet_id` bigint NOT NULL);
ALTER TABLE `shop_entry` ADD CONSTRAINT `shop_entry_wallet_id_reference_uniq` UNIQUE (`wallet_id`, `reference`);
ALTER TABLE `shop_ticket` ADD CONSTRAINT `shop_ticket_wallet_id_fk_shop_wallet_id` FOREIGN KEY (`wallet_id`) REFERENCES `shop_wallet` (`id`);
ALTER TABLE `shop_entry` ADD CONSTRAINT `shop_entry_wallet_id_fk_shop_wallet_id` FOREIGN KEY (`wallet_id`) REFERENCES `shop_wallet` (`id`);

-- In the form of Prisma's migrations.
CREATE TABLE `Product` (`id` VARCHAR(191) NOT NULL, `inStock` INTEGER NOT NULL DEFAULT 0, `revenue` DECIMAL(65, 30) NOT NULL,
  `status` ENUM('FREE', 'SOLD') NOT NULL DEFAULT 'FREE', `updatedAt` DATETIME(3) NOT NULL, PRIMARY KEY (`id`))
  DEFAULT CHARACTER SET utf8mb4 COLLATE utf8mb4_unicode_ci;
CREATE TABLE `Order` (`id` INTEGER NOT NULL AUTO_INCREMENT, `orderNo` VARCHAR(191) NOT NULL, `productId` VARCHAR(191) NOT NULL,
  `createdAt` DATETIME(3) NOT NULL DEFAULT CURRENT_TIMESTAMP(3), UNIQUE INDEX `Order_orderNo_key`(`orderNo`), PRIMARY KEY (`id`))
  DEFAULT CHARACTER SET utf8mb4 COLLATE utf8mb4_unicode_ci;
ALTER TABLE `Order` ADD CONSTRAINT `Order_productId_fkey` FOREIGN KEY (`productId`) REFERENCES `Product`(`id`)
  ON DELETE RESTRICT ON UPDATE CASCADE;
